// Buttons that change something on the server. Each acts once for a double click, and the page then says what came of it.

import { Button, type ButtonProps } from '@mantine/core';
import { useMutation, useQueryClient } from '@tanstack/react-query';
import { type ComponentProps, createContext, type MouseEvent, type ReactNode, useContext, useRef, useState } from 'react';
import { useLocation } from 'react-router';

import { Fault, Notice } from './parts';

/** A click this soon after another, and this near to it, is the second of a double click. */
const DOUBLE_CLICK_MS = 700;
const DOUBLE_CLICK_PX = 30;

let lastClick = { x: 0, y: 0, ms: 0, isSecond: false };

// The first click may have been on anything that moves rows, so that another row's button is under the pointer now.
addEventListener(
  'click',
  ({ clientX: x, clientY: y, detail }) => {
    const isNear = Math.hypot(x - lastClick.x, y - lastClick.y) < DOUBLE_CLICK_PX;
    // The keyboard's clicks have no count.
    lastClick = { x, y, ms: Date.now(), isSecond: detail > 0 && isNear && Math.abs(Date.now() - lastClick.ms) < DOUBLE_CLICK_MS };
  },
  { capture: true },
);

const Report = createContext<(outcome: ReactNode) => void>(() => {});

/** Shows the outcome of the page's last action at the bottom of the window, where it moves no row. */
export function Outcomes({ children }: { children: ReactNode }) {
  const { pathname } = useLocation();
  const [last, setLast] = useState<{ pathname: string; outcome: ReactNode } | null>(null);
  return (
    <Report value={(outcome) => setLast({ pathname, outcome })}>
      {children}
      <div className="outcome" aria-live="polite">
        {last?.pathname === pathname && (
          <section aria-label="Outcome">
            {last.outcome}
            <Button size="compact-sm" variant="default" onClick={() => setLast(null)}>
              Dismiss
            </Button>
          </section>
        )}
      </div>
    </Report>
  );
}

interface ActionProps extends ButtonProps, Pick<ComponentProps<'button'>, 'type' | 'title' | 'aria-label'> {
  /** Returns what it has done, as a sentence. */
  act: () => Promise<ReactNode>;
  /** What has not happened if it fails. */
  failure: string;
  /** The first key of the queries whose answers it changes. */
  changes: string;
  onDone?: () => void;
}

export function ActionButton({ act, failure, changes, onDone, ...button }: ActionProps) {
  const client = useQueryClient();
  const report = useContext(Report);
  // React draws `isPending` a moment later, and a second Enter may come before that.
  const isBusy = useRef(false);
  const action = useMutation({
    mutationFn: act,
    onSuccess: (done) => report(<Notice tone="plain">{done}</Notice>),
    onError: (error) => report(<Fault error={error} title={failure} />),
    onSettled: async (_, error) => {
      await client.invalidateQueries({ queryKey: [changes] });
      isBusy.current = false;
      if (!error) onDone?.();
    },
  });
  const press = (event: MouseEvent) => {
    event.preventDefault();
    if (lastClick.isSecond || isBusy.current) return;
    isBusy.current = true;
    action.mutate();
  };
  return <Button size="compact-sm" variant="default" {...button} loading={action.isPending} onClick={press} />;
}
