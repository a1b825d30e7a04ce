// One query of a panel while it is written: the editor, its draft, and the walk through earlier queries.

import { type Ref, useImperativeHandle, useRef, useState } from 'react';

import { Draft, type Given } from './draft';
import { type Direction, Walk } from './history';

export interface QueryFieldHandle {
  /** Returns what is written, because it is about to run. */
  take: () => string;
  /** Changes what is written. */
  put: (change: (draft: string) => string) => void;
}

interface QueryFieldProps {
  ref: Ref<QueryFieldHandle>;
  /** What the address has. */
  expr: string;
  hasFocus: boolean;
  onRun: () => void;
}

export function QueryField({ ref, expr, hasFocus, onRun }: QueryFieldProps) {
  const [draft, setDraft] = useState(expr);
  const [given, setGiven] = useState<Given>({ text: expr, number: 0 });
  const [seen, setSeen] = useState({ expr, taken: expr });
  // Enter may follow a key before React has drawn it.
  const typed = useRef({ text: expr, number: 0 });
  const walk = useRef(new Walk());
  const put = (text: string, takesFocus = false) => {
    setDraft(text);
    setGiven((old) => ({ text, number: old.number + 1, takesFocus }));
  };
  // The address may change by itself, as when the browser goes back. What was run from here is written here already, and more may
  // have been typed since.
  if (seen.expr !== expr) {
    setSeen({ expr, taken: expr });
    if (seen.taken !== expr) put(expr);
  }
  const current = () => (typed.current.number === given.number ? typed.current.text : given.text);
  useImperativeHandle(ref, () => ({
    take() {
      // Empty lines at the start stay, since an error counts them.
      const taken = current().trimEnd();
      walk.current.end();
      setSeen((old) => ({ ...old, taken }));
      return taken;
    },
    put: (change) => put(change(current()), true),
  }));
  const write = (text: string) => {
    walk.current.end();
    typed.current = { text, number: given.number };
    setDraft(text);
  };
  const walkTo = (direction: Direction) => {
    const text = walk.current.step(direction, current());
    if (text !== null) put(text);
    return text !== null;
  };
  return (
    <div className="editor" style={{ flexBasis: 260 }}>
      <Draft draft={draft} given={given} onChange={write} onRun={onRun} onWalk={walkTo} hasFocus={hasFocus} />
    </div>
  );
}
