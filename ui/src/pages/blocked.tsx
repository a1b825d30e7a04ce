// The queries that an operator has blocked, and the form that blocks one more.

import { Button, Switch, Textarea, TextInput } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { useState } from 'react';

import { ActionButton } from '../action';
import { ask } from '../api';
import { useCaller } from '../caller';
import { Card, type Column, DataTable, Long, Yaml } from '../parts';

const PATH = 'status/blocked_queries';
const EVERY_MS = 10_000;
/** The server lists 1,024 bytes of a query, less a character that would be split. */
const CUT_BYTES = 1021;

export const mayBeCut = (query: string) => new TextEncoder().encode(query).length >= CUT_BYTES;

interface Block {
  source: 'config' | 'api';
  pattern: string;
  regex: boolean;
  reason: string;
  includeRules: boolean;
  tenant?: string;
  dashboard?: string;
  panel?: string;
}

/** What the form begins with. An empty query stands for all of a dashboard or panel. */
export interface BlockTarget {
  query: string;
  dashboard?: string;
  panel?: string;
}

/** Returns a block as lines of the configuration. Texts are quoted as in JSON, which is YAML too. */
function writeLines(entry: Record<string, string | boolean>): string {
  const keys = Object.entries(entry).filter(([, value]) => value).map(([key, value]) => `${key}: ${JSON.stringify(value)}`);
  return `norn:\n  blocked_queries:\n    - ${keys.join('\n      ')}`;
}

/** Returns the blocks; undefined until they are known, and for a caller that may not see them. */
export function useBlocks() {
  const caller = useCaller();
  return useQuery({
    queryKey: [PATH],
    queryFn: ({ signal }) => ask<{ changeable: boolean; hasState: boolean; blocks: Block[] }>(PATH, {}, { signal }),
    enabled: caller?.admin === true,
    refetchInterval: EVERY_MS,
  }).data?.data;
}

export function BlockForm({ target, isChangeable, hasState, onClose }: { target: BlockTarget; isChangeable: boolean; hasState: boolean; onClose: () => void }) {
  const { query } = target;
  const isCut = mayBeCut(query);
  const [pattern, setPattern] = useState(isCut ? `${query.trimStart().replace(/[\\.+*?()|[\]{}^$]/g, '\\$&')}.*` : query);
  const [isRegex, setIsRegex] = useState(isCut);
  const [includesRules, setIncludesRules] = useState(false);
  const [reason, setReason] = useState('');
  const [dashboard, setDashboard] = useState(target.dashboard ?? '');
  const [panel, setPanel] = useState(target.panel ?? '');
  const otherWay = hasState ? 'This needs --web.enable-admin-api; or add these lines to the file, and reload' : 'This hub keeps no state: add these lines to its file, and reload';
  const block = async () => {
    await ask('admin/blocked_queries', { pattern, dashboard, panel, regex: String(isRegex), include_rules: String(includesRules), reason }, { method: 'POST' });
    return <Long text={`Blocked ${describeBlock(pattern, dashboard, panel)}`} />;
  };
  return (
    <Card title="Block a query" aside={isChangeable ? 'All queriers of this cluster will refuse it' : otherWay} isSubject>
      <div className="toolbar">
        <Textarea className="grow" label="Query" placeholder="any of the dashboard" value={pattern} onChange={(e) => setPattern(e.currentTarget.value)} />
        <TextInput label="Dashboard" placeholder="any" value={dashboard} onChange={(e) => setDashboard(e.currentTarget.value)} />
        <TextInput label="Panel" placeholder="any" value={panel} onChange={(e) => setPanel(e.currentTarget.value)} />
        <TextInput className="grow" autoFocus label="Reason" placeholder="what its sender is told" value={reason} onChange={(e) => setReason(e.currentTarget.value)} />
      </div>
      <div className="toolbar">
        <Switch label="Regular expression" checked={isRegex} onChange={(e) => setIsRegex(e.currentTarget.checked)} />
        <Switch label="In rules too" checked={includesRules} onChange={(e) => setIncludesRules(e.currentTarget.checked)} />
        <ActionButton size="sm" variant="filled" disabled={!isChangeable} act={block} failure="The query was not blocked" changes={PATH} onDone={onClose}>Block</ActionButton>
        <Button variant="default" onClick={onClose}>Close</Button>
      </div>
      {!isChangeable && <Yaml label="Lines for the file" of={writeLines({ pattern, regex: isRegex, dashboard, panel, include_rules: includesRules, reason })} />}
    </Card>
  );
}

function describeBlock(pattern: string, dashboard: string, panel: string): string {
  return [pattern || 'all queries', dashboard && `of dashboard ${dashboard}`, panel && `in panel ${panel}`].filter(Boolean).join(' ');
}

async function unblock({ pattern, dashboard = '', panel = '' }: Block) {
  await ask('admin/blocked_queries/remove', { pattern, dashboard, panel }, { method: 'POST' });
  return <Long text={`Unblocked ${describeBlock(pattern, dashboard, panel)}`} />;
}

export function BlockedQueries({ blocks }: { blocks: Block[] }) {
  const columns: Column<Block>[] = [
    { title: 'Query', cell: (block) => <span className="mono"><Long text={block.pattern || 'any'} /></span> },
    { title: 'Matched as', cell: (block) => (block.regex ? 'regular expression' : 'text') },
    { title: 'Applies to', cell: (block) => `${block.includeRules ? 'queries and rules' : 'queries'}${block.tenant ? ` of ${block.tenant}` : ''}` },
    { title: 'Dashboard', cell: (block) => `${block.dashboard ?? 'any'}${block.panel ? `, panel ${block.panel}` : ''}` },
    { title: 'Reason', cell: (block) => block.reason },
    {
      title: 'Actions',
      cell: (block) =>
        block.source === 'config' ? 'in norn.blocked_queries' : (
          <ActionButton act={() => unblock(block)} failure="The query was not unblocked" changes={PATH}>Unblock</ActionButton>
        ),
    },
  ];
  return (
    <Card title="Blocked queries">
      <DataTable label="Blocked queries" rows={blocks} columns={columns} id={(block) => JSON.stringify(block)} />
    </Card>
  );
}
