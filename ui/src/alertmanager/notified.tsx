// Who was notified of an alert, and if nobody, why not.

import { Link } from 'react-router';

import { duration } from '../format';
import { Long, Pill } from '../parts';
import { type Fate, isAcknowledgement, type KnownAlert, type PlannedGroup } from './api';
import type { Knowledge } from './knowledge';

export function Notified({ name, known, knowledge }: { name: string; known: KnownAlert | undefined; knowledge: Knowledge }) {
  if (!known) return <Pill>{knowledge.omitted.has(name) ? 'not loaded' : 'not received yet'}</Pill>;
  return knowledge.deliveries(known).map(({ group, fate, hasFailed }) => (
    <div key={group.key + group.receiver} style={{ marginBottom: 4 }}>
      {group.receiver} {hasFailed ? <Pill tone="bad">failed</Pill> : <Pill tone={TONES[fate.state]}>{isAcknowledged(fate, knowledge) ? 'acknowledged' : NAMES[fate.state]}</Pill>}
      <div className="reason">
        {hasFailed ? <Failures group={group} /> : <Reason fate={fate} group={group} knowledge={knowledge} />}
        {group.templateErrors.map(({ integration, error }) => (
          <div key={integration + error} className="bad-text">
            {integration}: a template failed: <Long text={error} />
          </div>
        ))}
      </div>
    </div>
  ));
}

/** Whether the alert notifies again after it has resolved, although it is silenced now. */
function isAcknowledged({ state, by = [] }: Fate, knowledge: Knowledge): boolean {
  return state === 'silenced' && by.every((id) => isAcknowledgement(knowledge.silence(id)));
}

/** Why the receiver does not know yet, and when it is tried again. */
function Failures({ group }: { group: PlannedGroup }) {
  return group.failures.map(({ integration, reason, nextAttemptAt }) => (
    <div key={integration}>
      {integration}: {reason}; next attempt {soon(Date.parse(nextAttemptAt ?? group.nextLookAt))}
    </div>
  ));
}

const TONES: Record<Fate['state'], 'good' | 'warn' | ''> = {
  told: 'good',
  waiting: 'warn',
  silenced: '',
  inhibited: '',
  muted: '',
  'nobody to tell': 'warn',
};
const NAMES: Record<Fate['state'], string> = {
  told: 'notified',
  waiting: 'waiting',
  silenced: 'silenced',
  inhibited: 'inhibited',
  muted: 'muted',
  'nobody to tell': 'not notified',
};

function Reason({ fate, group, knowledge }: { fate: Fate; group: PlannedGroup; knowledge: Knowledge }) {
  const nextMs = Date.parse(group.nextLookAt);
  switch (fate.state) {
    case 'told':
      return <>next check {soon(nextMs)}</>;
    case 'waiting':
      return <>notification {soon(nextMs)}</>;
    case 'silenced':
      return (
        <>
          {(fate.by ?? []).map((id) => (
            <Link key={id} to={`/silences?${new URLSearchParams({ id })}`} style={{ marginRight: 6 }}>
              {knowledge.silence(id)?.comment || id}
            </Link>
          ))}
        </>
      );
    case 'inhibited': {
      const by = knowledge.alert(fate.by?.[0] ?? '');
      return <>while {by?.labels.alertname ?? 'another alert'} is firing</>;
    }
    case 'muted':
      return (
        <>
          {group.outsideActiveTimes ? 'outside' : 'by'} {group.mutedBy.join(', ')}, next check {soon(nextMs)}
        </>
      );
    case 'nobody to tell':
      return <>the receiver has no integration</>;
  }
}

function soon(ms: number): string {
  const left = ms - Date.now();
  return left < 1000 ? 'now' : `in ${duration(Math.ceil(left / 1000) * 1000)}`;
}
