// Small parts that the pages share.

import { Alert, Loader } from '@mantine/core';
import { Component, createContext, type ReactNode, useContext, useState } from 'react';

import { ApiError, type Labels } from './api';
import { count, time, withVisibleControls } from './format';

export { type Column, DataTable } from './table';

/** Whether somebody did not answer, so that what is missing may be there after all. */
export const Incomplete = createContext(false);

export function Loading({ what = 'Loading' }: { what?: string }) {
  return (
    <div className="empty" role="status">
      <Loader size="sm" aria-hidden="true" />
      <div>{what}…</div>
    </div>
  );
}

/** An error in full: what the server said, and of which kind it is. */
export function Fault({ error, title = 'This could not be loaded' }: { error: unknown; title?: string }) {
  const kind = error instanceof ApiError ? `${error.kind}${error.status ? `, HTTP ${error.status}` : ''}` : 'in the page';
  const text = error instanceof Error ? error.message : String(error);
  return (
    <Notice tone="bad" title={`${title} (${kind})`} isUrgent>
      <span className="mono" style={{ whiteSpace: 'pre-wrap' }}>
        {text}
      </span>
    </Notice>
  );
}

export function Notice(props: { tone: 'bad' | 'warn' | 'plain'; title?: string; children: ReactNode; isUrgent?: boolean }) {
  const { tone, title, children, isUrgent } = props;
  return (
    <Alert
      role={isUrgent ? 'alert' : 'note'}
      title={title}
      styles={{
        root: { background: `var(--${tone}-soft)`, color: `var(--${tone})`, padding: '0.6rem 0.9rem' },
        title: { color: 'inherit' },
        message: { color: 'inherit' },
      }}
    >
      {children}
    </Alert>
  );
}

export function Warnings({ texts }: { texts: string[] | undefined }) {
  if (!texts?.length) return null;
  return (
    <Notice tone="warn" title={texts.length === 1 ? 'Warning' : `${texts.length} warnings`}>
      {texts.map((text) => (
        <div key={text}>{text}</div>
      ))}
    </Notice>
  );
}

/** Says that there is nothing, or that as much is not known because somebody did not answer. */
export function Empty({ title, children }: { title: string; children?: ReactNode }) {
  const isIncomplete = useContext(Incomplete);
  return (
    <div className="empty">
      <strong>{isIncomplete ? `${title}, as far as is known` : title}</strong>
      {isIncomplete ? 'Some clusters or members did not respond: see the warning above.' : children}
    </div>
  );
}

export function Page({ title, aside, children }: { title: string; aside?: ReactNode; children: ReactNode }) {
  return (
    <div style={{ display: 'grid', gap: '1rem', gridTemplateColumns: 'minmax(0, 1fr)' }}>
      <div style={{ display: 'flex', alignItems: 'baseline', gap: '1rem', flexWrap: 'wrap' }}>
        <h1 style={{ fontSize: '1.35rem', margin: 0 }}>{title}</h1>
        {aside}
      </div>
      {children}
    </div>
  );
}

/** What an endpoint answered, or why it did not; what was there before stays visible beside an error. */
export function Answered<T>(props: {
  of: { data: { data: T; warnings: string[] } | undefined; error: unknown; dataUpdatedAt: number };
  children: (data: T) => ReactNode;
}) {
  const { data, error, dataUpdatedAt } = props.of;
  if (!data) return error ? <Fault error={error} /> : <Loading />;
  return (
    <Incomplete.Provider value={data.warnings.length > 0}>
      {error ? <Fault error={error} title={`Not updated since ${time(dataUpdatedAt)}`} /> : null}
      <Warnings texts={data.warnings} />
      {props.children(data.data)}
    </Incomplete.Provider>
  );
}

/** As the `ref` of what a link or a click has opened, this scrolls it into view. */
export function reveal(element: HTMLElement | null): void {
  // After a link to another page, the focus moves first, which scrolls too.
  if (element) requestAnimationFrame(() => element.scrollIntoView({ block: 'nearest' }));
}

/** `isSubject` says that a link or a click has asked for this card. */
export function Card({ title, aside, isSubject, children }: { title?: string; aside?: ReactNode; isSubject?: boolean; children: ReactNode }) {
  return (
    <section className="card" aria-label={title} ref={isSubject ? reveal : undefined}>
      {title && (
        <div style={{ display: 'flex', justifyContent: 'space-between', gap: '1rem', marginBottom: '0.6rem', flexWrap: 'wrap' }}>
          <h2 style={{ fontSize: '1rem', margin: 0 }}>{title}</h2>
          <span style={{ fontSize: '0.85rem', color: 'var(--mantine-color-dimmed)' }}>{aside}</span>
        </div>
      )}
      {children}
    </section>
  );
}

export function Stats({ of }: { of: [string, ReactNode][] }) {
  return (
    <dl className="stats">
      {of.map(([name, value]) => (
        <div className="card stat" key={name}>
          <dt>{name}</dt>
          <dd>{value}</dd>
        </div>
      ))}
    </dl>
  );
}

export function Pill({ tone = '', children }: { tone?: 'good' | 'bad' | 'warn' | ''; children: ReactNode }) {
  return <span className={`pill ${tone}`}>{children}</span>;
}

/** More characters than this of one text are shown on demand. */
const TEXT_MAX = 240;

const beginning = (text: string, length: number) => text.slice(0, length);

/** A text that may be long: its beginning, and a way to the rest. `show` renders so many of its characters. */
export function Long({ text, show = beginning }: { text: string; show?: (text: string, length: number) => ReactNode }) {
  const [isWhole, setIsWhole] = useState(false);
  if (isWhole || text.length <= TEXT_MAX * 1.2) return show(text, text.length);
  return (
    <>
      {show(text, TEXT_MAX)}…{' '}
      <button type="button" className="plain-button" onClick={() => setIsWhole(true)}>
        {count(text.length - TEXT_MAX)} more characters
      </button>
    </>
  );
}

export function LabelList({ labels, without = [] }: { labels: Labels; without?: string[] }) {
  const shown = Object.entries(labels).filter(([name]) => !without.includes(name));
  return (
    <>
      {shown.map(([name, value]) => (
        <span className="label" key={name}>
          {name}=&quot;<Long text={withVisibleControls(value)} />&quot;
        </span>
      ))}
    </>
  );
}

/** Something that is made only once it is asked for. */
export function More({ title, children }: { title: string; children: () => ReactNode }) {
  const [isOpen, setIsOpen] = useState(false);
  return (
    <details onToggle={(e) => setIsOpen(e.currentTarget.open)}>
      <summary>{title}</summary>
      {isOpen && children()}
    </details>
  );
}

/** Longer configurations are shown without colours. */
const HIGHLIGHTED_CHARS_MAX = 200_000;

/** A text of the configuration, with its keys in colour. */
export function Yaml({ of, label }: { of: string; label: string }) {
  const parts = of.length > HIGHLIGHTED_CHARS_MAX ? [of] : of.split(/(?<=^ *(?:- )*)([\w./][\w./-]*)(?=:(?: |$))/m);
  return (
    <pre className="yaml mono" role="region" tabIndex={0} aria-label={label}>
      {parts.map((part, at) => (at % 2 === 0 ? part : <b key={at}>{part}</b>))}
    </pre>
  );
}

/** A share of the largest, drawn. */
export function Bar({ value, max }: { value: number; max: number }) {
  return (
    <div className="bar" aria-hidden="true">
      <span style={{ width: `${max > 0 ? Math.max(1, (100 * value) / max) : 0}%` }} />
    </div>
  );
}

/** Keeps a fault of one page from taking the frame with it, and shows it. */
export class Boundary extends Component<{ children: ReactNode }, { error: unknown }> {
  override state: { error: unknown } = { error: null };

  static getDerivedStateFromError(error: unknown) {
    return { error };
  }

  override render() {
    return this.state.error ? <Fault error={this.state.error} title="This page failed" /> : this.props.children;
  }
}
