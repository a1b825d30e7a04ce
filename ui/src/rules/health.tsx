// Whether a rule works, and why not.

import type { Rule } from '../api';
import { Pill } from '../parts';
import { HeldAlerts } from './held';

const STATES: Record<string, 'good' | 'warn' | 'bad'> = { inactive: 'good', pending: 'warn', firing: 'bad' };

/** The worst first. */
export const HEALTHS = [
  { value: 'err', label: 'failing', tone: 'bad' },
  { value: 'template', label: 'template fails', tone: 'warn' },
  { value: 'blind', label: 'blind', tone: 'warn' },
  { value: 'unknown', label: 'not evaluated', tone: 'warn' },
  { value: 'ok', label: 'ok', tone: 'good' },
] as const;

/** The API calls a rule healthy that is blind or has a failing template, since Prometheus's clients know no other values. */
export function findHealth(rule: Rule) {
  const flaw = rule.templateError ? 'template' : (rule.warnings ?? rule.missingMetrics) && 'blind';
  return HEALTHS.find(({ value }) => value === ((rule.health !== 'err' && flaw) || rule.health)) ?? HEALTHS[3];
}

/** Orders failing rules first, and those with flaws next. The others keep their order. */
export const rankRules = (rules: Rule[]) => rules.reduce((rank, rule) => Math.min(rank, HEALTHS.indexOf(findHealth(rule))), 3);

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
      {[...new Set([...missing, ...(of.warnings ?? []), ...(of.templateError ? [of.templateError] : [])])].map((text) => (
        <div key={text} className="mono" style={{ color: 'var(--warn)' }}>{text}</div>
      ))}
      <HeldAlerts of={of} />
    </>
  );
}
