// Silences: active, pending and expired ones; created, edited and expired here.

import { Button } from '@mantine/core';
import { useMutation, useQueryClient } from '@tanstack/react-query';
import { useSearchParams } from 'react-router';

import { askV2, isAcknowledgement, isMissing, matcherText, type Silence, useV2 } from '../alertmanager/api';
import { SilenceForm } from '../alertmanager/form';
import { FailedNotifications } from '../alertmanager/trouble';
import { type RuleGroup, useApi } from '../api';
import { LinksThere, otherClusters } from '../clusters/elsewhere';
import { useClusters, useOwnAmongMany } from '../clusters/known';
import { duration, plural, time } from '../format';
import { Card, type Column, DataTable, Empty, Fault, Loading, More, Notice, Page, Pill } from '../parts';

export default function SilencesPage() {
  const [params, setParams] = useSearchParams();
  const silences = useV2<Silence[]>('silences');
  const { areMany } = useClusters().known;
  const client = useQueryClient();
  const end = useMutation({
    mutationFn: (id: string) => askV2(`silence/${id}`, { method: 'DELETE' }),
    onSettled: () => client.invalidateQueries({ queryKey: ['v2'] }),
  });
  const { data, error } = silences;
  if (isMissing(error)) {
    return (
      <Page title="Silences">
        {areMany && <OtherSilences />}
        <Empty title="This server runs no Alertmanager">Create silences in the Alertmanagers that it sends alerts to.</Empty>
      </Page>
    );
  }
  const [filter, editedId] = [params.get('filter'), params.get('edit')];
  const edited = data?.find((silence) => silence.id === editedId);
  const close = () => setParams({});
  const columns = [...COLUMNS, actions((id) => setParams({ edit: id }), (id) => end.mutate(id))];
  const of = (state: Silence['status']['state']) => (data ?? []).filter((silence) => silence.status.state === state);
  const [current, over] = [[...of('active'), ...of('pending')], of('expired')];
  return (
    <Page
      title="Silences"
      aside={
        filter === null && !edited ? (
          <Button size="compact-md" onClick={() => setParams({ filter: '' })}>
            New silence
          </Button>
        ) : null
      }
    >
      <FailedNotifications />
      {areMany && <OtherSilences />}
      {(filter !== null || edited) && <SilenceForm key={edited?.id ?? filter} filter={filter ?? ''} edited={edited} onDone={close} />}
      {error ? <Fault error={error} /> : null}
      {end.error ? <Fault error={end.error} title="The silence was not expired" /> : null}
      {!data && !error && <Loading />}
      {data && current.length === 0 && <Empty title="No silence">No silence is active or planned.</Empty>}
      {current.length > 0 && (
        <Card title="Active and pending">
          <DataTable label="Active and pending silences" rows={current} columns={columns} id={(silence) => silence.id} />
        </Card>
      )}
      {over.length > 0 && (
        <More title={plural(over.length, 'expired silence')}>
          {() => <DataTable label="Expired silences" rows={over} columns={COLUMNS} id={(silence) => silence.id} />}
        </More>
      )}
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
      silence.matchers.map((matcher) => (
        <span className="label" key={matcherText(matcher)}>
          {matcherText(matcher)}
        </span>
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

function actions(onEdit: (id: string) => void, onEnd: (id: string) => void): Column<Silence> {
  return {
    title: 'Actions',
    cell: ({ id, comment }) => (
      <span style={{ display: 'flex', gap: 6 }}>
        <Button size="compact-sm" variant="default" onClick={() => onEdit(id)} aria-label={`Edit ${comment}`}>
          Edit
        </Button>
        <Button size="compact-sm" variant="default" onClick={() => onEnd(id)} aria-label={`Expire ${comment}`}>
          Expire
        </Button>
      </span>
    ),
  };
}
