// Links to the pages of other clusters. What changes a cluster, such as a silence, is done there, with the rights that it grants.

import type { ReactNode } from 'react';

import type { GroupCluster, RuleGroup } from '../api';

/** Returns the other clusters that have rules, each once. */
export function otherClusters(groups: RuleGroup[]): GroupCluster[] {
  const others = groups.flatMap(({ cluster }) => (cluster?.own === false ? [cluster] : []));
  return [...new Map(others.map((cluster) => [cluster.name, cluster])).values()];
}

/** A link to `path` on the page of a cluster; only the text if its address is not known. */
export function LinkThere({ cluster, path, children }: { cluster: GroupCluster; path: string; children: ReactNode }) {
  // The address is another cluster's text, and must not be a script.
  if (!/^https?:\/\//.test(cluster.url)) return <span>{children}</span>;
  return (
    <a href={`${cluster.url}${path}`} target="_blank" rel="noreferrer">
      {children}
    </a>
  );
}

/** The names of clusters, each with a link to the same path on its own page. */
export function LinksThere({ clusters, path }: { clusters: GroupCluster[]; path: string }) {
  return clusters.map((cluster, at) => (
    <span key={cluster.name}>
      {at > 0 && ', '}
      <LinkThere cluster={cluster} path={path}>
        {cluster.name}
      </LinkThere>
    </span>
  ));
}
