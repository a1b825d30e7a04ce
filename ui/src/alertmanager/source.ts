// The link from a rule to what it saw.

import type { Rule, RuleGroup } from '../api';

/** The graph of a rule's expression, as the rule sees it. */
export function ruleLink({ cluster, scope }: RuleGroup, rule: Rule): string {
  const params = new URLSearchParams({ 'g0.expr': rule.query, 'g0.tab': 'graph' });
  // Without external labels, the own cluster's queries match as its rules do.
  const isPlain = !cluster || scope === 'all' || (cluster.own && Object.keys(cluster.labels).length === 0);
  if (!isPlain) params.set('as_cluster', cluster.name);
  if (!isPlain && scope === undefined) params.set('as_rule', 'true');
  return `/query?${params}`;
}
