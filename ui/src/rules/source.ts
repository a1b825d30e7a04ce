// Where a rule group comes from.

import type { RuleGroup } from '../api';

/** Tells where a group comes from by the name of its file, which is all that Prometheus's API has for that. */
export function findSource(group: RuleGroup): { kind: string; name: string } {
  // The file of another cluster's group begins with the name of that cluster.
  const prefix = `${group.cluster?.name}:`;
  const file = group.file.startsWith(prefix) ? group.file.slice(prefix.length) : group.file;
  const [, tenant, namespace] = /^ruler-api(?:@([^/]+))?\/(.+)$/.exec(file) ?? [];
  if (namespace) return { kind: tenant ? `ruler API, tenant ${tenant}, namespace` : 'ruler API, namespace', name: namespace };
  const [, resource] = /^([^/]+)-[\da-f]{8}(?:-[\da-f]{4}){3}-[\da-f]{12}\.yaml$/.exec(file) ?? [];
  return resource ? { kind: 'PrometheusRule', name: resource } : { kind: 'file', name: file };
}
