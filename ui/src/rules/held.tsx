// Says that alerts fire only because their input was missing, and until when.

import type { AlertHold, Rule } from '../api';
import { plural, time } from '../format';

function describeEnd({ until }: AlertHold): string {
  return until ? `until ${time(Date.parse(until))} at the latest` : 'until that cluster answers or leaves the list';
}

export function HeldAlert({ hold }: { hold: AlertHold | undefined }) {
  return hold && <div className="aside">{`held because ${hold.reason}, ${describeEnd(hold)}`}</div>;
}

export function HeldAlerts({ of: { heldAlerts: held } }: { of: Rule }) {
  if (!held) return null;
  const subject = held.count === 1 ? '1 alert is held' : `${plural(held.count, 'alert')} are held, the last one`;
  return <div className="aside">{`${subject} because ${held.reason}, ${describeEnd(held)}.`}</div>;
}
