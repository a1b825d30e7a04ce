// Silences: active, pending and expired ones; created, edited and expired here.

import { Button } from '@mantine/core';
import { Fragment } from 'react';
import { useSearchParams } from 'react-router';

import { ActionButton } from '../action';
import { useAddressField } from '../address';
import { askV2, isAcknowledgement, isMissing, saveSilence, type Silence, useV2 } from '../alertmanager/api';
import { copySilence, newSilence, SilenceForm } from '../alertmanager/form';
import { FailedNotifications } from '../alertmanager/trouble';
import { type RuleGroup, useApi } from '../api';
import { LinksThere, otherClusters } from '../clusters/elsewhere';
import { useClusters, useOwnAmongMany } from '../clusters/known';
import { FilterField, useFilter } from '../filter';
import { count, duration, plural, time } from '../format';
import { matchersText, matcherText } from '../matchers';
import { Card, type Column, DataTable, Empty, Fault, Loading, More, Notice, Page, Pill } from '../parts';

export default function SilencesPage() {
  const [params, setParams] = useSearchParams();
  const silences = useV2<Silence[]>('silences');
  const { areMany } = useClusters().known;
  const [text, setText] = useAddressField('search');
  const search = useFilter(text);
  const { data, error } = silences;
  if (isMissing(error)) {
    return (
      <Page title="Silences">
        {areMany && <OtherSilences />}
        <Empty title="This server runs no Alertmanager">Create silences in the Alertmanagers that it sends alerts to.</Empty>
      </Page>
    );
  }
  const [filter, id] = [params.get('filter'), params.get('id')];
  const named = (parameter: string) => data?.find((silence) => silence.id === params.get(parameter));
  const [edited, copied] = [named('edit'), named('recreate')];
  const missing = data && ['id', 'edit', 'recreate'].find((parameter) => params.has(parameter) && !named(parameter));
  const open = (form: Record<string, string> = {}) => setParams({ ...(text && { search: text }), ...form });
  const columns = [...COLUMNS, actions(open)];
  const isMeant = (silence: Silence) => {
    const labels = Object.fromEntries(silence.matchers.filter(({ isEqual }) => isEqual).map(({ name, value }) => [name, value]));
    return id ? silence.id === id : search.matches(labels, matchersText(silence.matchers), silence.comment, silence.createdBy, silence.id);
  };
  const of = (state: Silence['status']['state']) => (data ?? []).filter((silence) => silence.status.state === state && isMeant(silence));
  const [current, over] = [[...of('active'), ...of('pending')], of('expired')];
  const listExpired = () => <DataTable label="Expired silences" rows={over} columns={columns} id={(silence) => silence.id} />;
  return (
    <Page
      title="Silences"
      aside={
        filter === null && !edited && !copied ? (
          <Button size="compact-md" onClick={() => open({ filter: '' })}>
            New silence
          </Button>
        ) : null
      }
    >
      <FailedNotifications />
      {areMany && <OtherSilences />}
      {filter !== null && <SilenceForm key={filter} first={newSilence(filter, params.get('comment') ?? '')} onDone={open} />}
      {edited && <SilenceForm key={edited.id} edited={edited} onDone={open} />}
      {copied && <SilenceForm key={copied.id} first={copySilence(copied)} onDone={open} />}
      {missing && <Notice tone="warn">There is no silence {params.get(missing)} here. It may have expired long ago, or belong to another tenant or the platform.</Notice>}
      {error ? <Fault error={error} /> : null}
      {!data && !error && <Loading />}
      {data && data.length > 0 && (
        <div className="toolbar">
          {id ? (
            <Button variant="default" onClick={() => open()}>
              Only one of {count(data.length)} ×
            </Button>
          ) : (
            <FilterField value={text} onChange={setText} filter={search} example='instance="db1", or any text' />
          )}
        </div>
      )}
      {data && !id && current.length === 0 && <Empty title="No silence">No silence{text && ' that matches the filter'} is active or planned.</Empty>}
      {current.length > 0 && (
        <Card title="Active and pending" isSubject={id !== null}>
          <DataTable label="Active and pending silences" rows={current} columns={columns} id={(silence) => silence.id} />
        </Card>
      )}
      {over.length > 0 && id && <Card title="1 expired silence" isSubject>{listExpired()}</Card>}
      {over.length > 0 && !id && <More title={plural(over.length, 'expired silence')}>{listExpired}</More>}
    </Page>
  );
}

/** Says that silences are those of one cluster, and leads to the others with the same matchers. */
function OtherSilences() {
  const own = useOwnAmongMany();
  const filter = useSearchParams()[0].get('filter');
  const others = otherClusters(useApi<{ groups: RuleGroup[] }>('rules', { type: 'alert', exclude_alerts: 'true' }).data?.data.groups ?? []);
  return (
    <Notice tone="plain">
      {own && `A silence here stops only the notifications of ${own.name}. `}
      Each cluster has its own silences{others.length > 0 ? ': ' : '.'}
      <LinksThere clusters={others} path={filter ? `/silences?${new URLSearchParams({ filter })}` : '/silences'} />
    </Notice>
  );
}

const COLUMNS: Column<Silence>[] = [
  {
    title: 'State',
    cell: (silence) => {
      const { state } = silence.status;
      return (
        <>
          <Pill tone={state === 'active' ? 'good' : state === 'pending' ? 'warn' : ''}>{state}</Pill> {isAcknowledgement(silence) && <Pill>until resolved</Pill>}
        </>
      );
    },
  },
  {
    title: 'Matchers',
    cell: (silence) =>
      silence.matchers.map((matcher, at) => (
        <Fragment key={at}>
          {at > 0 && ', '}
          <span className="label">{matcherText(matcher)}</span>
        </Fragment>
      )),
  },
  { title: 'Comment', cell: (silence) => silence.comment, sort: (silence) => silence.comment },
  { title: 'Author', cell: (silence) => silence.createdBy, sort: (silence) => silence.createdBy },
  timeColumn('Start', (silence) => silence.startsAt),
  timeColumn('End', (silence) => silence.endsAt),
];

function timeColumn(title: string, of: (silence: Silence) => string): Column<Silence> {
  return {
    title,
    cell: (silence) => {
      const ms = Date.parse(of(silence));
      const leftMs = ms - Date.now();
      return (
        <>
          <span style={{ whiteSpace: 'nowrap' }}>{time(ms)}</span>
          {leftMs > 0 && <div>in {duration(Math.ceil(leftMs / 60_000) * 60_000)}</div>}
        </>
      );
    },
    sort: (silence) => Date.parse(of(silence)),
  };
}

/** The server overwrites the times of a silence that is expired, so only the page that did it can restore them. */
async function expire({ id, status, ...silence }: Silence) {
  await askV2(`silence/${id}`, { method: 'DELETE' });
  const name = `The silence ${matchersText(silence.matchers)}`;
  const restore = () => saveSilence(silence).then(() => `${name} is restored, and ends at ${time(Date.parse(silence.endsAt))}.`);
  return (
    <>
      {name} has expired.{' '}
      <ActionButton act={restore} failure="The silence was not restored" changes="v2">
        Restore
      </ActionButton>
    </>
  );
}

function actions(open: (form: Record<string, string>) => void): Column<Silence> {
  return {
    title: 'Actions',
    cell: (silence) =>
      silence.status.state === 'expired' ? (
        <Button size="compact-sm" variant="default" onClick={() => open({ recreate: silence.id })} aria-label={`Recreate ${silence.comment}`}>
          Recreate
        </Button>
      ) : (
        <span style={{ display: 'flex', gap: 6 }}>
          <Button size="compact-sm" variant="default" onClick={() => open({ edit: silence.id })} aria-label={`Edit ${silence.comment}`}>
            Edit
          </Button>
          <ActionButton act={() => expire(silence)} failure="The silence was not expired" changes="v2" aria-label={`Expire ${silence.comment}`}>
            Expire
          </ActionButton>
        </span>
      ),
  };
}
