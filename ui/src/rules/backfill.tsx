// The times for which a group's results are missing or doubtful, each with the command that repairs them.

import type { Rule, RuleGroup } from '../api';
import { time } from '../format';
import { Notice } from '../parts';
import { findSource } from './source';

type Span = { start: string; end: string };
type Hole = { group: RuleGroup; startMs: number; endMs: number };

/** The recording rules of groups with missing results, by the name that they record. */
export type IncompleteRules = Map<string, { group: RuleGroup; rule: Rule }[]>;

const listRecording = (group: RuleGroup): Rule[] => group.rules.filter((rule) => rule.type === 'recording');
const toHole = (group: RuleGroup, span: Span): Hole => ({ group, startMs: Date.parse(span.start), endMs: Date.parse(span.end) });

export function indexIncompleteRules(groups: RuleGroup[]): IncompleteRules {
  const index: IncompleteRules = new Map();
  for (const group of groups.filter((one) => one.missingResults)) {
    for (const rule of listRecording(group)) {
      const writers = index.get(rule.name) ?? [];
      writers.push({ group, rule });
      index.set(rule.name, writers);
    }
  }
  return index;
}

/** Lists the groups with missing results that a group reads by name. Equality matchers tell apart those that share a name. */
function listInputs(reader: RuleGroup, incomplete: IncompleteRules): RuleGroup[] {
  const selectors = listRecording(reader).flatMap((rule) => [...rule.query.matchAll(/([\w:]+)(?:\{([^}]*)\})?/g)]);
  return selectors.flatMap(([, metric = '', matchers = '']) => {
    const equalities = [...matchers.matchAll(/(\w+)="([^"\\]*)"/g)];
    const mayMatch = (rule: Rule): boolean => equalities.every(([, name = '', value]) => !rule.labels?.[name] || rule.labels[name] === value);
    return (incomplete.get(metric) ?? []).filter(({ group, rule }) => group.cluster?.name === reader.cluster?.name && mayMatch(rule)).map(({ group }) => group);
  });
}

/** Adds the holes that a group's inputs have at the same time. Filled before them, it would store their last values as if they were current. */
function addInputHoles(first: Hole, incomplete: IncompleteRules): Hole[] {
  const holes = [first];
  const seen = new Set([first.group]);
  // The loop also visits the holes that it adds.
  for (const hole of holes) {
    for (const input of listInputs(hole.group, incomplete)) {
      if (seen.has(input)) continue;
      seen.add(input);
      const all = (input.missingResults ?? []).map((span) => toHole(input, span));
      holes.push(...all.filter(({ startMs, endMs }) => startMs <= hole.endMs && endMs + input.interval * 1000 >= hole.startMs));
    }
  }
  return holes;
}

function quoteForShell(text: string): string {
  return /^[\w./:-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`;
}

function BackfillCommand({ holes, flag }: { holes: Hole[]; flag?: string }) {
  // Other groups must be copied into a file first.
  const files = holes.map(({ group }) => findSource(group)).map(({ kind, name }) => (kind === 'file' ? quoteForShell(name) : 'FILE'));
  const groups = holes.map(({ group }) => `--group=${quoteForShell(group.name)}`);
  const start = new Date(Math.min(...holes.map((hole) => hole.startMs))).toISOString();
  // A span includes its end, and --end does not.
  const end = new Date(Math.max(...holes.map((hole) => hole.endMs)) + 1).toISOString();
  const words = ['norn backfill', ...new Set(files), flag, ...new Set(groups), `--start=${start}`, `--end=${end}`];
  return (
    <div className="mono" style={{ overflowWrap: 'anywhere', userSelect: 'all' }}>
      {words.filter(Boolean).join(' ')}
    </div>
  );
}

export function BackfillNotices({ group, incomplete }: { group: RuleGroup; incomplete: IncompleteRules }) {
  return (
    <>
      {group.missingResults?.map((span) => (
        <Notice tone="warn" key={span.start}>
          {`Evaluations from ${time(Date.parse(span.start))} to ${time(Date.parse(span.end))} were missed and not made up for (${span.reason}). Once all samples of that time have arrived, this command fills them, after those of the groups that this one reads:`}
          <BackfillCommand holes={addInputHoles(toHole(group, span), incomplete)} />
        </Notice>
      ))}
      {group.lateInput && (
        <Notice tone="warn">
          {`Input from ${time(Date.parse(group.lateInput.start))} to ${time(Date.parse(group.lateInput.end))} arrived late, so results for that time may be missing or wrong. Once all of it has arrived, this command computes them again:`}
          <BackfillCommand holes={[toHole(group, group.lateInput)]} flag="--replace" />
        </Notice>
      )}
    </>
  );
}
