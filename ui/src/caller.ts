// Who looks at the page, and what it may see.

import { useApi } from './api';

export interface Caller {
  admin: boolean;
  /** Absent without an access file. */
  name?: string;
  /** Absent for a caller of all tenants. */
  tenants?: string[];
  /** For a caller that may not ask for the cluster's status. */
  clusters?: { name: string; own: boolean }[];
}

/** What a page needs beyond the right to read one tenant. */
export type Need = 'admin' | 'all tenants';

/** Returns the caller; undefined until it is known. */
export function useCaller(): Caller | undefined {
  return useApi<Caller>('status/caller').data?.data;
}

/** Returns whether the server would answer. An unknown caller may try. */
export function mayRead(caller: Caller | undefined, need: Need | undefined): boolean {
  if (caller === undefined || need === undefined) return true;
  return need === 'admin' ? caller.admin : caller.tenants === undefined;
}
