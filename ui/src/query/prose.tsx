// A text between queries: written as Markdown, of which headings, lists, links, code and bold words are shown as such.

import { Button } from '@mantine/core';
import { type KeyboardEvent, type ReactNode, useEffect, useRef, useState } from 'react';

const INLINE = /`([^`]+)`|\*\*([^*]+)\*\*|\[([^\]]+)\]\((https?:\/\/[^)\s]+)\)|(https?:\/\/[^\s)]+)/g;
const LINE = /^(?:(#+) |\s*([-*+]) |\s*(\d{1,9})[.)] )?(.*)$/s;

function inline(text: string): ReactNode[] {
  const parts: ReactNode[] = [];
  let from = 0;
  for (const match of text.matchAll(INLINE)) {
    const [whole, code, bold, name, target, bare] = match;
    const href = target ?? bare;
    parts.push(text.slice(from, match.index));
    if (code) parts.push(<code key={match.index}>{code}</code>);
    else if (bold) parts.push(<strong key={match.index}>{bold}</strong>);
    else if (href) parts.push(<a key={match.index} href={href} rel="noreferrer" target="_blank">{name ?? href}</a>);
    from = match.index + whole.length;
  }
  return [...parts, text.slice(from)];
}

interface Block {
  tag: 'h2' | 'h3' | 'p' | 'ul' | 'ol';
  /** The items of a list, or the one text of another block. */
  texts: string[];
  start: number;
}

/** An empty line ends a block; so does a line of another kind. A plain line goes on with the paragraph or item above it. */
function blocksOf(markdown: string): Block[] {
  const blocks: Block[] = [];
  let open: Block | null = null;
  for (const line of markdown.split('\n')) {
    const [, level, bullet, number, text = ''] = LINE.exec(line)!;
    const tag = level ? (level.length === 1 ? 'h2' : 'h3') : bullet ? 'ul' : number ? 'ol' : 'p';
    if (line.trim() === '') open = null;
    else if (open && tag === 'p') open.texts.push(`${open.texts.pop()}\n${text.trim()}`);
    else if (open?.tag === tag) open.texts.push(text);
    else {
      const block: Block = { tag, texts: [text], start: Number(number ?? 1) };
      blocks.push(block);
      open = level ? null : block;
    }
  }
  return blocks;
}

function Markdown({ of }: { of: string }) {
  return blocksOf(of).map(({ tag: Tag, texts, start }, at) => {
    if (Tag !== 'ul' && Tag !== 'ol') return <Tag key={at}>{inline(texts[0]!)}</Tag>;
    const items = texts.map((text, item) => <li key={item}>{inline(text)}</li>);
    return Tag === 'ul' ? <ul key={at}>{items}</ul> : <ol key={at} start={start}>{items}</ol>;
  });
}

/** Returns a function that runs an action at once, or after the click that has begun. */
function useAfterClick() {
  const isPressed = useRef(false);
  useEffect(() => {
    const note = (event: MouseEvent) => (isPressed.current = event.type === 'mousedown');
    const listening = new AbortController();
    for (const type of ['mousedown', 'mouseup'] as const) addEventListener(type, note, { capture: true, signal: listening.signal });
    return () => listening.abort();
  }, []);
  return (action: () => void) => (isPressed.current ? addEventListener('mouseup', () => setTimeout(action), { once: true }) : action());
}

interface ProseProps {
  text: string;
  onChange: (text: string) => void;
  children: ReactNode;
}

/** A new text is written at once; leaving the field, or Ctrl+Enter, ends that. */
export function Prose({ text, onChange, children }: ProseProps) {
  const [draft, setDraft] = useState(text);
  const [stored, setStored] = useState(text);
  const [isEdited, setIsEdited] = useState(false);
  const afterClick = useAfterClick();
  if (stored !== text) {
    setStored(text);
    setDraft(text);
  }
  const finish = () => {
    if (draft.trim() === '') return;
    if (draft !== text) onChange(draft);
    // The field is taller than its text: closing it now would move the button that is being clicked from under the pointer.
    afterClick(() => setIsEdited(false));
  };
  const press = (event: KeyboardEvent) => {
    if (event.key === 'Enter' && (event.ctrlKey || event.metaKey)) finish();
  };
  const write = (typed: string) => {
    setIsEdited(true);
    setDraft(typed);
  };
  const isOpen = isEdited || draft === '';
  return (
    <section className="card prose" aria-label="Text">
      {isOpen ? (
        <textarea rows={5} autoFocus aria-label="Text, as Markdown" placeholder="What happened, what you saw, what you did. Ctrl+Enter ends." value={draft} onChange={(e) => write(e.target.value)} onKeyDown={press} onBlur={finish} />
      ) : (
        <Markdown of={draft} />
      )}
      <div className="actions">
        {!isOpen && (
          <Button size="compact-sm" variant="default" onClick={() => setIsEdited(true)}>
            Edit
          </Button>
        )}
        {children}
      </div>
    </section>
  );
}
