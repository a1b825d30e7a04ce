// The PromQL editor: highlighting, completion against this server's own API, lint.

import { closeBrackets, closeBracketsKeymap, closeCompletion, completionStatus } from '@codemirror/autocomplete';
import { defaultKeymap, history, historyKeymap } from '@codemirror/commands';
import { bracketMatching, forceParsing, HighlightStyle, syntaxHighlighting } from '@codemirror/language';
import { lintKeymap } from '@codemirror/lint';
import { Annotation, EditorState, Prec } from '@codemirror/state';
import { EditorView, keymap, placeholder } from '@codemirror/view';
import { tags } from '@lezer/highlight';
import { type LintStrategy, PromQLExtension } from '@prometheus-io/codemirror-promql';
import { type RefObject, useLayoutEffect, useRef } from 'react';

import { base } from '../api';
import { chosenClusters } from '../clusters/choice';
import { acceptOnTab, completeStrategy, completionList } from './completion';
import type { DraftProps, Handover } from './draft';
import type { Direction } from './history';

/** How long names that were completed are kept, ms. */
const NAMES_MS = 60_000;
/** How long the linter waits for the parser, ms. */
const PARSE_MS = 2000;
/** Marks a change that no person typed. */
const isGiven = Annotation.define<boolean>();

const colours = HighlightStyle.define([
  { tag: tags.keyword, color: 'var(--editor-keyword)' },
  { tag: tags.operatorKeyword, color: 'var(--editor-keyword)' },
  { tag: tags.modifier, color: 'var(--editor-keyword)' },
  { tag: tags.function(tags.variableName), color: 'var(--editor-function)' },
  { tag: tags.string, color: 'var(--editor-string)' },
  { tag: tags.number, color: 'var(--editor-number)' },
  { tag: tags.labelName, color: 'var(--editor-label)' },
  { tag: tags.comment, color: 'var(--mantine-color-dimmed)', fontStyle: 'italic' },
  { tag: tags.invalid, color: 'var(--bad)' },
]);

/** Tells whether the cursor is in the first line that is seen, or in the last: long lines wrap. */
function isAtEdge(view: EditorView, direction: Direction): boolean {
  const edge = direction === 'earlier' ? 0 : view.state.doc.length;
  const [cursor, line] = [view.coordsAtPos(view.state.selection.main.head), view.coordsAtPos(edge)];
  return !cursor || !line || Math.abs(cursor.top - line.top) < 2;
}

/** Asks for names as the editor's library does, but only the chosen clusters. */
function fetchOfChosen(input: RequestInfo, init?: RequestInit) {
  const clusters = chosenClusters().join(',');
  if (!clusters || typeof input !== 'string') return fetch(input, init);
  return fetch(`${input}${input.includes('?') ? '&' : '?'}${new URLSearchParams({ clusters })}`, init);
}

/**
 * CodeMirror gives its parser 20 ms, and goes on when the browser is idle. On a busy machine the linter would get half a syntax tree,
 * and mark a valid query.
 */
function ofWholeQuery(linter: LintStrategy): LintStrategy {
  const lint = linter.promQL();
  return { promQL: () => (view) => (forceParsing(view, view.state.doc.length, PARSE_MS) ? lint(view) : []) };
}

export default function Editor(props: DraftProps & { handover: RefObject<Handover> }) {
  const host = useRef<HTMLDivElement>(null);
  const view = useRef<EditorView | null>(null);
  const latest = useRef(props);
  latest.current = props;

  // Before the browser handles the next key, so that none is lost between the plain field and the editor.
  useLayoutEffect(() => {
    const remote = { url: base.replace(/\/$/, ''), httpMethod: 'GET' as const, cache: { maxAge: NAMES_MS }, fetchFn: fetchOfChosen };
    const promql = new PromQLExtension().setComplete({ completeStrategy: completeStrategy({ remote }) });
    promql.setLinter(ofWholeQuery(promql.getLinter()));
    const run = (view: EditorView) => {
      closeCompletion(view);
      latest.current.onRun();
      return true;
    };
    const walk = (direction: Direction) => (view: EditorView) =>
      completionStatus(view.state) !== 'active' && isAtEdge(view, direction) && latest.current.onWalk(direction);
    const { from, to, hasFocus } = props.handover.current;
    const made = new EditorView({
      parent: host.current!,
      state: EditorState.create({
        doc: latest.current.draft,
        selection: { anchor: from, head: to },
        extensions: [
          history(),
          bracketMatching(),
          closeBrackets(),
          completionList(),
          syntaxHighlighting(colours),
          promql.asExtension(),
          EditorView.lineWrapping,
          placeholder('PromQL expression, for example: sum by (job) (rate(http_requests_total[5m]))'),
          EditorView.contentAttributes.of({ 'aria-label': 'PromQL expression', autocapitalize: 'off' }),
          EditorView.updateListener.of((update) => {
            const isTyped = update.docChanged && !update.transactions.some((transaction) => transaction.annotation(isGiven));
            if (isTyped) latest.current.onChange(update.state.doc.toString());
          }),
          keymap.of([
            { key: 'Tab', run: acceptOnTab },
            { key: 'ArrowUp', run: walk('earlier') },
            { key: 'ArrowDown', run: walk('later') },
            ...closeBracketsKeymap,
            ...lintKeymap,
          ]),
          Prec.low(keymap.of([{ key: 'Enter', run }])),
          Prec.highest(keymap.of([{ key: 'Mod-Enter', run }])),
          // Shift-Enter makes a new line.
          keymap.of([...historyKeymap]),
          Prec.lowest(keymap.of(defaultKeymap)),
        ],
      }),
    });
    view.current = made;
    if (hasFocus) made.focus();
    return () => {
      promql.destroy();
      made.destroy();
    };
  }, []);

  // Only what was given from outside is put into the editor: what was typed is there, and the page may be a key behind.
  const { text, number, takesFocus } = props.given;
  const shown = useRef(number);
  useLayoutEffect(() => {
    if (shown.current === number) return;
    shown.current = number;
    const made = view.current!;
    const changes = { from: 0, to: made.state.doc.length, insert: text };
    made.dispatch({ changes, selection: { anchor: text.length }, annotations: isGiven.of(true), scrollIntoView: true });
    if (takesFocus) made.focus();
  }, [number]);

  return <div ref={host} />;
}
