// The clusters that this querier reads: its own one, if it has one, and others.

import { keepPreviousData, useQuery } from '@tanstack/react-query';
import { useEffect } from 'react';

import { ask, type Cluster, type Labels, useApi } from '../api';
import { useCaller } from '../caller';
import { keep, recall } from '../kept';
import { useChosenClusters } from './choice';

/** A cluster behind an entry of the configuration. */
interface Behind {
  name: string;
  labels: Labels;
  /** Where its oldest block begins, ms. */
  minTime?: number;
}

interface Store {
  name: string;
  lastCheck: string;
  lastError: string | null;
  lastSeen?: string;
  roundTripSeconds?: number;
  release?: string;
  clusters?: Behind[];
}

interface Stores {
  query?: Store[];
  /** The own cluster's bucket, once it has a block. */
  store?: { minTime: number }[];
}

export interface KnownCluster {
  name: string;
  labels: Labels;
  isOwn: boolean;
  /** The querier over several clusters that it is read by. */
  by?: string;
  /** Why it does not answer. */
  fault?: string;
  startMs?: number;
  release?: string;
  roundTripSeconds?: number;
  /** How long ago it gave its last sign of life, by the server's clock. */
  silentMs?: number;
}

export interface KnownClusters {
  all: KnownCluster[];
  /** The own cluster's name; empty for a querier that only reads others. */
  own: string;
  /** Whether there is more than one, so that it matters which is meant. */
  areMany: boolean;
}

const EVERY_MS = 5000;
/** One object, so that memos see no change. */
const NO_LABELS: Labels = {};
/** Whether there were several at the last visit: until it is known, the first query is asked as it was then. */
const KEY = 'norn.clusters';

function clustersOf({ lastCheck, ...store }: Store): KnownCluster[] {
  const behind = store.clusters ?? [];
  const shared = {
    isOwn: false,
    ...(store.lastError !== null && { fault: store.lastError }),
    ...(store.release && { release: store.release }),
    ...(store.roundTripSeconds !== undefined && { roundTripSeconds: store.roundTripSeconds }),
    ...(store.lastSeen && { silentMs: Math.max(0, Date.parse(lastCheck) - Date.parse(store.lastSeen)) }),
  };
  if (behind.length === 0) return [{ ...shared, name: store.name, labels: {} }];
  return behind.map(({ name, labels, minTime }) => ({
    ...shared,
    labels,
    // One cluster alone is called what the configuration calls its entry.
    name: behind.length === 1 ? store.name : (labels.cluster ?? name),
    ...(behind.length > 1 && { by: store.name }),
    ...(minTime !== undefined && { startMs: minTime }),
  }));
}

/** Returns the clusters as this querier sees them now; asks again only where there are others. */
export function useClusters() {
  const status = useApi<Cluster>('status/cluster');
  const stores = useQuery({
    queryKey: ['stores'],
    queryFn: ({ signal }) => ask<Stores>('stores', {}, { signal }),
    placeholderData: keepPreviousData,
    refetchInterval: (query) => (query.state.data?.data.query ? EVERY_MS : false),
  });
  const others = (stores.data?.data.query ?? []).flatMap(clustersOf);
  const own = status.data?.data;
  const named = useCaller()?.clusters?.map(({ name, own: isOwn }): KnownCluster => ({ name, labels: NO_LABELS, isOwn }));
  // Beside others it goes by its label, as they do: clusters that were not given a name all have the same one.
  const ownName = (others.length > 0 && own?.externalLabels?.cluster) || own?.name;
  const startMs = stores.data?.data.store?.[0]?.minTime;
  const all = named ?? (own && ownName ? [{ name: ownName, labels: own.externalLabels ?? NO_LABELS, isOwn: true, ...(startMs !== undefined && { startMs }) }, ...others] : others);
  const isTold = named !== undefined || (own !== undefined && stores.data !== undefined);
  const areMany = isTold ? all.length > 1 : recall(KEY) === 'many';
  useEffect(() => {
    if (isTold) keep(KEY, areMany ? 'many' : 'one');
  }, [isTold, areMany]);
  const known: KnownClusters = { all, own: all.find(({ isOwn }) => isOwn)?.name ?? '', areMany };
  return { known, stores };
}

/** Returns the own cluster, if the querier has one and reads others too. */
export function useOwnAmongMany(): KnownCluster | undefined {
  const { all, areMany } = useClusters().known;
  return areMany ? all.find(({ isOwn }) => isOwn) : undefined;
}

/** Returns the external labels of the own cluster. Filters match them, although the own lists do not show them. */
export function useOwnLabels(): Labels {
  return useClusters().known.all.find(({ isOwn }) => isOwn)?.labels ?? NO_LABELS;
}

/** Returns whether the choice of clusters includes the own one. */
export function useIsOwnChosen(): boolean {
  const { own } = useClusters().known;
  const chosen = useChosenClusters();
  return chosen.length === 0 || chosen.includes(own);
}

/** Returns the cluster that a page about heads shows where there are several: the own one, unless only others are chosen. */
export function useOneCluster(): string | undefined {
  const { known } = useClusters();
  const chosen = useChosenClusters();
  if (!known.areMany) return undefined;
  const names = chosen.length > 0 ? chosen : known.all.map(({ name }) => name);
  return names.includes(known.own) ? known.own : names[0];
}
