// One press that silences a firing alert until it resolves.

import { ActionButton } from '../action';
import { useCaller } from '../caller';
import { duration } from '../format';
import { recall } from '../kept';
import { matchersOf, matchersText } from '../matchers';
import { AUTHOR, EXACT_LABELS, type KnownAlert, saveSilence, UNTIL_RESOLVED } from './api';

/** After this time an alert that still fires notifies again. */
const LASTS_MS = 24 * 3_600_000;

export function Acknowledge({ alert }: { alert: KnownAlert }) {
  const caller = useCaller();
  const acknowledge = async () => {
    const matchers = matchersOf(alert.labels);
    await saveSilence({
      matchers,
      startsAt: new Date().toISOString(),
      endsAt: new Date(Date.now() + LASTS_MS).toISOString(),
      createdBy: recall(AUTHOR) || caller?.name || 'web page',
      comment: `Acknowledged ${alert.labels.alertname ?? 'an alert'}`,
      annotations: { [UNTIL_RESOLVED]: 'true', [EXACT_LABELS]: 'true' },
    });
    return `The alert ${matchersText(matchers)} is silenced until it resolves.`;
  };
  return (
    <ActionButton className="acknowledge" act={acknowledge} failure="Not acknowledged" changes="v2" title={`Silence this alert until it resolves, for at most ${duration(LASTS_MS)}`}>
      Acknowledge
    </ActionButton>
  );
}
