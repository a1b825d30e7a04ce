// Where a query is written. A plain field is there at once, and the editor takes over from it between two keys once it is loaded:
// with the text, the place of the cursor, and the focus.

import { type KeyboardEvent, lazy, type RefObject, Suspense, useLayoutEffect, useRef } from 'react';

import type { Direction } from './history';

/** On its way from the first moment, since it is always needed. */
const editor = import('./editor');
const Editor = lazy(() => editor);

/** A text that did not come from the keyboard; each has a number of its own. */
export interface Given {
  text: string;
  number: number;
  takesFocus?: boolean;
}

/** What the plain field leaves to the editor. */
export interface Handover {
  from: number;
  to: number;
  hasFocus: boolean;
}

export interface DraftProps {
  draft: string;
  given: Given;
  onChange: (draft: string) => void;
  onRun: () => void;
  /** Puts an earlier or later query in place; false when there is none. */
  onWalk: (direction: Direction) => boolean;
  hasFocus: boolean;
}

export function Draft(props: DraftProps) {
  const handover = useRef<Handover>({ from: props.draft.length, to: props.draft.length, hasFocus: props.hasFocus });
  return (
    <Suspense fallback={<PlainEditor {...props} handover={handover} />}>
      <Editor {...props} handover={handover} />
    </Suspense>
  );
}

function PlainEditor({ draft, onChange, onRun, onWalk, hasFocus, handover }: DraftProps & { handover: RefObject<Handover> }) {
  const field = useRef<HTMLTextAreaElement>(null);
  useLayoutEffect(() => {
    const shown = field.current!;
    return () => {
      handover.current = { from: shown.selectionStart, to: shown.selectionEnd, hasFocus: document.activeElement === shown };
    };
  }, []);
  const press = (event: KeyboardEvent) => {
    const { value, selectionEnd } = field.current!;
    const isFirst = !value.slice(0, selectionEnd).includes('\n');
    const isLast = !value.slice(selectionEnd).includes('\n');
    const isTaken =
      (event.key === 'Enter' && !event.shiftKey && (onRun(), true)) ||
      (event.key === 'ArrowUp' && isFirst && onWalk('earlier')) ||
      (event.key === 'ArrowDown' && isLast && onWalk('later')) ||
      // Tab completes in a moment, when the editor is there; until then it must not lead away from what is being written.
      (event.key === 'Tab' && !event.shiftKey && draft.trim() !== '');
    if (isTaken) event.preventDefault();
  };
  return (
    <textarea ref={field} rows={1} aria-label="PromQL expression" value={draft} autoFocus={hasFocus} onChange={(e) => onChange(e.target.value)} onKeyDown={press} />
  );
}
