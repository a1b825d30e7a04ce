// Which clusters are asked: one choice for every query and list of the page. The address carries it as `clusters=eu,us`.

import { useSyncExternalStore } from 'react';

const PARAMETER = 'clusters';

/** Returns the clusters that parameters choose. */
export function readClusters(params: URLSearchParams): string[] {
  return [...new Set((params.get(PARAMETER) ?? '').split(',').map((name) => name.trim()))].filter(Boolean);
}

let current = readClusters(new URLSearchParams(location.search));
const listeners = new Set<() => void>();

// A link keeps the choice, and Back returns to the one that the earlier view had.
addEventListener('popstate', () => chooseClusters(readClusters(new URLSearchParams(location.search))));

/** Returns the names of those that are asked; none for all. */
export function chosenClusters(): string[] {
  return current;
}

export function chooseClusters(names: string[]): void {
  if (String(names) === String(current)) return;
  current = names;
  listeners.forEach((listener) => listener());
}

function listen(listener: () => void) {
  listeners.add(listener);
  return () => listeners.delete(listener);
}

/** Renders again when the choice changes. */
export function useChosenClusters(): string[] {
  return useSyncExternalStore(listen, chosenClusters);
}
