// What the address carries: on every page, whatever else the page puts there, and for the fields of one page.

import { useEffect, useState } from 'react';
import { useLocation, useNavigationType, useSearchParams } from 'react-router';

/** Keeps parameters in the address; one that is null is left out. */
export function useKeptInAddress(wanted: Record<string, string | null>): void {
  const { key } = useLocation();
  // Not through the router: after Back, it still has the page that was left.
  useEffect(() => {
    const address = new URL(location.href);
    for (const [name, value] of Object.entries(wanted)) {
      if (address.searchParams.get(name) === value) continue;
      if (value === null) address.searchParams.delete(name);
      else address.searchParams.set(name, value);
    }
    if (address.href !== location.href) history.replaceState(history.state, '', address);
  }, [key, JSON.stringify(wanted)]);
}

/**
 * The state of a field that is kept in a parameter of the address; an empty one is left out. `alias` is the parameter's name in the
 * links of Prometheus. These repeat a parameter to choose several values, which the field joins with commas.
 */
export function useAddressField(name: string, alias = name): [string, (value: string) => void] {
  const [params, setParams] = useSearchParams();
  const given = params.getAll(params.has(name) ? name : alias).join(',');
  const { key, state } = useLocation();
  // A link of Alertmanager replaces the address too.
  const isOwnChange = useNavigationType() === 'REPLACE' && state !== 'link';
  // The address follows a moment later, which is too late for a field that is typed in.
  const [value, setValue] = useState(given);
  const [seen, setSeen] = useState(key);
  if (seen !== key) {
    setSeen(key);
    if (!isOwnChange) setValue(given);
  }
  const set = (next: string) => {
    setValue(next);
    const changed = new URLSearchParams(location.search);
    changed.delete(alias);
    if (next === '') changed.delete(name);
    else changed.set(name, next);
    setParams(changed, { replace: true });
  };
  return [value, set];
}
