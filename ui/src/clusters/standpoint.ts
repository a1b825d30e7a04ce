// The query page can take the view of one cluster: it reads only that one, and matches series as its rules do. Links of rules and
// alerts ask for that in the address, under the names that the API has.

export const STANDPOINT_PARAMETERS = ['as_cluster', 'as_rule'];

/** Returns those of the parameters that the address has. */
export function standpoint(): Record<string, string> {
  return Object.fromEntries([...new URLSearchParams(location.search)].filter(([name]) => STANDPOINT_PARAMETERS.includes(name)));
}
