// Whether a rule works, and why not.

import type { Rule } from '../api';
import { Pill } from '../parts';
import { HeldAlerts } from './held';

const STATES: Record<string, 'good' | 'warn' | 'bad'> = { inactive: 'good', pending: 'warn', firing: 'bad' };

/** The worst first. */
export const HEALTHS = [
  { value: 'err', label: 'failing', tone: 'bad' },
  { value: 'blind', label: 'blind', tone: 'warn' },
  { value: 'unknown', label: 'not evaluated', tone: 'warn' },
  { value: 'ok', label: 'ok', tone: 'good' },
] as const;

/** The API calls a blind rule healthy, since Prometheus's clients know no other values. */
export function findHealth(rule: Rule) {
  const isBlind = rule.health !== 'err' && Boolean(rule.warnings ?? rule.missingMetrics);
  return HEALTHS.find(({ value }) => value === (isBlind ? 'blind' : rule.health)) ?? HEALTHS[2];
}

/** Orders failing rules first, and blind ones next. The others keep their order. */
export const rankRules = (rules: Rule[]) => rules.reduce((rank, rule) => Math.min(rank, HEALTHS.indexOf(findHealth(rule))), 2);

/** A rule that was not evaluated is not known to be inactive. */
export function State({ of }: { of: Rule }) {
  if (!of.state) return null;
  return of.health !== 'ok' && of.state === 'inactive' ? <Pill>unknown</Pill> : <Pill tone={STATES[of.state] ?? ''}>{of.state}</Pill>;
}

export function Problems({ of }: { of: Rule }) {
  const missing = of.missingMetrics?.map((metric) => `The metric ${metric} has no series.`) ?? [];
  return (
    <>
      {of.lastError && <div className="mono" style={{ color: 'var(--bad)' }}>{of.lastError}</div>}
      {[...new Set([...missing, ...(of.warnings ?? [])])].map((text) => (
        <div key={text} className="mono" style={{ color: 'var(--warn)' }}>{text}</div>
      ))}
      <HeldAlerts of={of} />
    </>
  );
}
