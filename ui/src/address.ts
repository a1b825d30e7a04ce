// What the address carries: on every page, whatever else the page puts there, and for the fields of one page.

import { useEffect, useState } from 'react';
import { useLocation, useNavigationType, useSearchParams } from 'react-router';

/** Keeps parameters in the address; one that is null is left out. */
export function useKeptInAddress(wanted: Record<string, string | null>): void {
  const [params, setParams] = useSearchParams();
  const isKept = Object.entries(wanted).every(([name, value]) => params.get(name) === value);
  useEffect(() => {
    if (isKept) return;
    const change = (old: URLSearchParams) => {
      for (const [name, value] of Object.entries(wanted)) {
        if (value === null) old.delete(name);
        else old.set(name, value);
      }
      return old;
    };
    setParams(change, { replace: true });
  }, [isKept, params]);
}

/** The state of a field that is kept in a parameter of the address; an empty one is left out. */
export function useAddressField(name: string): [string, (value: string) => void] {
  const [params, setParams] = useSearchParams();
  const { key } = useLocation();
  const isOwnChange = useNavigationType() === 'REPLACE';
  // The address follows a moment later, which is too late for a field that is typed in.
  const [value, setValue] = useState(params.get(name) ?? '');
  const [seen, setSeen] = useState(key);
  if (seen !== key) {
    setSeen(key);
    if (!isOwnChange) setValue(params.get(name) ?? '');
  }
  const set = (next: string) => {
    setValue(next);
    const changed = new URLSearchParams(location.search);
    if (next === '') changed.delete(name);
    else changed.set(name, next);
    setParams(changed, { replace: true });
  };
  return [value, set];
}
