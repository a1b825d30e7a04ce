// A new silence, or a change of one, with a preview of the alerts that it matches.

import { Button, TextInput } from '@mantine/core';
import { useDebouncedValue } from '@mantine/hooks';
import { useState } from 'react';

import { ActionButton } from '../action';
import { duration, plural, time } from '../format';
import { keep, recall } from '../kept';
import { matchersText } from '../matchers';
import { Card, Fault, LabelList } from '../parts';
import { alertsPath, AUTHOR, isAcknowledgement, type KnownAlert, saveSilence, type Silence, useV2 } from './api';
import { readForm, type Reading, type Typed } from './draft';

/** How long a silence lasts when nobody says. */
const LASTS = '2h';
/** How many alerts the preview names. */
const SHOWN_MAX = 10;

const faultOf = (read: unknown) => (typeof read === 'string' ? read : undefined);

/** Returns what the form of a new silence begins with. */
export function newSilence(matchers: string, comment: string): Typed {
  return { matchers, end: { as: 'duration', text: LASTS }, author: recall(AUTHOR) ?? '', comment };
}

/** Returns the same for a copy of an expired silence, which lasts as long as that did. */
export function copySilence(old: Silence): Typed {
  const minutes = Math.round((Date.parse(old.endsAt) - Date.parse(old.startsAt)) / 60_000);
  const end = { as: 'duration' as const, text: minutes > 0 ? duration(minutes * 60_000) : LASTS };
  return { ...newSilence(matchersText(old.matchers), old.comment.replace(/\n/g, ' ')), end, ...(isAcknowledgement(old) && { isUntilResolved: true }) };
}

export function SilenceForm({ first = {}, edited, onDone }: { first?: Typed; edited?: Silence; onDone: () => void }) {
  const [typed, setTyped] = useState(first);
  const type = (change: Typed) => setTyped((old) => ({ ...old, ...change }));
  const reading = readForm(typed, edited, Date.now());
  const { matchers, draft } = reading;
  const save = async () => {
    // "Now" has moved on since the form was drawn.
    const current = readForm(typed, edited, Date.now()).draft;
    if (!current) throw new Error('Its start or its end has passed meanwhile.');
    await saveSilence(current);
    if (typed.author !== undefined) keep(AUTHOR, typed.author);
    return `${matchersText(current.matchers)} is silenced from ${time(Date.parse(current.startsAt))} until ${time(Date.parse(current.endsAt))}.`;
  };
  return (
    <Card title={edited ? 'Edit silence' : 'New silence'} isSubject>
      <form style={{ display: 'grid', gap: '0.7rem' }}>
        <TextInput
          label="Matchers"
          description={'All of them must match: instance="db1", severity=~"page|ticket"'}
          value={typed.matchers ?? matchersText(edited?.matchers ?? [])}
          onChange={(e) => type({ matchers: e.currentTarget.value })}
          error={faultOf(matchers)}
          classNames={{ input: 'mono' }}
          autoFocus
        />
        <Times typed={typed} reading={reading} edited={edited} onType={type} />
        <div className="toolbar">
          <TextInput label="Your name" value={typed.author ?? edited?.createdBy} onChange={(e) => type({ author: e.currentTarget.value })} w={260} />
          <TextInput label="Comment" value={typed.comment ?? edited?.comment.replace(/\n/g, ' ')} onChange={(e) => type({ comment: e.currentTarget.value })} className="grow" />
        </div>
        <label className="choice">
          <input type="checkbox" checked={typed.isUntilResolved ?? isAcknowledgement(edited)} onChange={(e) => type({ isUntilResolved: e.currentTarget.checked })} />
          Also end it once its alerts have resolved
        </label>
        {typeof matchers !== 'string' && matchers.length > 0 && <Preview path={alertsPath(matchers)} />}
        <div style={{ display: 'flex', gap: '0.6rem', alignItems: 'center' }}>
          <ActionButton type="submit" size="sm" variant="filled" disabled={!draft} act={save} failure="The silence was not saved" changes="v2" onDone={onDone}>
            {edited ? 'Save' : 'Create'}
          </ActionButton>
          <Button variant="default" onClick={() => onDone()}>
            Cancel
          </Button>
        </div>
      </form>
    </Card>
  );
}

/**
 * Start, duration and end. Of the last two, the one that was not typed follows the other. A field that is left shows its time with
 * date and zone, so that neither midnight nor the header's zone changes its meaning.
 */
function Times({ typed, reading, edited, onType }: { typed: Typed; reading: Reading; edited: Silence | undefined; onType: (change: Typed) => void }) {
  const { startMs, endMs, durationMs } = reading;
  const durationText = typed.end?.as === 'duration' ? typed.end.text : undefined;
  const endText = typed.end?.as === 'time' ? typed.end.text : undefined;
  const hasBegun = typeof startMs === 'number' && startMs <= Date.now() && (edited !== undefined || Boolean(typed.start));
  return (
    <div className="toolbar" style={{ alignItems: 'flex-start' }}>
      <TextInput
        label="Start"
        placeholder={`now, or ${time(Date.now()).replace(/:\d\d .*/, '')}`}
        value={typed.start ?? (edited ? time(Date.parse(edited.startsAt)) : '')}
        onChange={(e) => onType({ start: e.currentTarget.value })}
        onBlur={() => typeof startMs === 'number' && /\d/.test(typed.start ?? '') && onType({ start: time(startMs) })}
        error={faultOf(startMs)}
        w={260}
      />
      <TextInput
        label={hasBegun ? 'Duration from now' : 'Duration'}
        value={durationText ?? (typeof durationMs === 'string' ? '' : duration(Math.ceil(durationMs / 60_000) * 60_000))}
        onChange={(e) => onType({ end: { as: 'duration', text: e.currentTarget.value } })}
        error={durationText === undefined ? undefined : faultOf(durationMs)}
        w={140}
      />
      <TextInput
        label="End"
        value={endText ?? (typeof endMs === 'string' ? '' : time(endMs))}
        onChange={(e) => onType({ end: { as: 'time', text: e.currentTarget.value } })}
        onBlur={() => typeof endMs === 'number' && endText !== undefined && onType({ end: { as: 'time', text: time(endMs) } })}
        error={durationText === undefined ? faultOf(durationMs) : undefined}
        w={260}
      />
    </div>
  );
}

/** The alerts that the silence would match now. */
function Preview({ path }: { path: string }) {
  const [settled] = useDebouncedValue(path, 300);
  const { data, error } = useV2<KnownAlert[]>(settled);
  if (error) return <Fault error={error} title="There is no preview" />;
  if (!data) return null;
  return (
    <div role="status" aria-label="Preview" style={{ fontSize: '0.875rem' }}>
      <strong>{data.length === 0 ? 'Matches no firing alert' : `Matches ${plural(data.length, 'firing alert')}`}</strong>
      {data.slice(0, SHOWN_MAX).map((alert) => (
        <div key={alert.fingerprint}>
          {alert.labels.alertname} <LabelList labels={alert.labels} without={['alertname']} />
        </div>
      ))}
      {data.length > SHOWN_MAX && <div>and {data.length - SHOWN_MAX} more</div>}
    </div>
  );
}
