// What the query page shows, as the address bar has it: queries, and texts between them. The names are Prometheus's, so its links
// work here.

import { duration } from '../format';
import { parseDuration, parseTime } from '../times';
import { isUnit, type Unit } from './units';

export type Tab = 'table' | 'graph' | 'explain';

export type Display = 'lines' | 'stacked' | 'heatmap';

/** The place in a graph whose cause is shown. */
export interface Click {
  ms: number;
  /** The position of the query among those of the panel. */
  query: number;
  /** The labels of the line under the pointer, as JSON; empty for none. */
  series: string;
  /** Compares with so long before; null to look for a spike. */
  rangeMs: number | null;
}

/** Which lines are drawn: the named ones, or else as many of the largest. */
export interface Choice {
  most: number;
  only: string[];
}

/** About how many points a line has if no step is set. */
const DENSITIES = { low: 100, medium: 250, high: 750 };

export interface PanelState {
  expr: string;
  /** Further queries in the same graph. */
  more: string[];
  tab: Tab;
  rangeMs: number;
  /** Up to when; null for now. */
  endMs: number | null;
  /** Between two points; null for one that fits the range. */
  stepMs: number | null;
  density: keyof typeof DENSITIES;
  /** How often the queries run again while they end now; null for never. */
  refreshMs: number | null;
  display: Display;
  lines: Choice;
  /** How the table is sorted. */
  order: string;
  /** Where the axis begins; null to fit the values. */
  yMin: number | null;
  /** Null for the one that each query's names suggest. */
  unit: Unit | null;
  hasExemplars: boolean;
  click: Click | null;
}

/** A text between queries. */
export interface TextState {
  text: string;
}

export type Cell = PanelState | TextState;

export function isText(cell: Cell): cell is TextState {
  return 'text' in cell;
}

export const FRESH: PanelState = {
  expr: '',
  more: [],
  tab: 'table',
  rangeMs: 3_600_000,
  endMs: null,
  stepMs: null,
  density: 'medium',
  refreshMs: null,
  display: 'lines',
  lines: { most: 50, only: [] },
  order: '',
  yMin: null,
  unit: null,
  hasExemplars: false,
  click: null,
};

/** How many queries and texts one address may have. */
const CELLS_MAX = 50;
/** The server refuses more. */
const POINTS_MAX = 11_000;
/** The resolutions of downsampled data, ms, the coarsest first. */
const SLOTS_MS = [3_600_000, 300_000];
/** The server reads a resolution only for steps of whole slots, and of at least this many. */
const SLOTS_MIN = 5;
/** How many queries one panel may have. */
export const QUERIES_MAX = 8;
const REFRESH_MS_MIN = 1000;

/** The change that replaces one query of a panel. */
export function withExpr(panel: PanelState, query: number, expr: string): Partial<PanelState> {
  return query === 0 ? { expr } : { more: panel.more.toSpliced(query - 1, 1, expr) };
}

export function readCells(params: URLSearchParams): Cell[] {
  const cells: Cell[] = [];
  for (let at = 0; at < CELLS_MAX; at += 1) {
    const text = params.get(`g${at}.text`);
    if (text !== null) cells.push({ text });
    else if (params.has(`g${at}.expr`)) cells.push(readPanel((name) => params.get(`g${at}.${name}`)));
    else break;
  }
  return cells.length > 0 ? cells : [FRESH];
}

/** `find` returns a parameter of the panel, null when it is missing. Further queries are `expr2`, `expr3` and so on. */
export function readPanel(find: (name: string) => string | null): PanelState {
  const get = (name: string) => find(name) ?? '';
  const resolution = get('res_type');
  const step = Math.round(Number(get(resolution === '' ? 'step_input' : resolution === 'auto' ? '' : 'res_step')) * 1000);
  const density = get('res_density');
  const yMin = parseFloat(get('y_axis_min'));
  const refreshMs = parseDuration(get('refresh'));
  const unit = get('unit');
  const more = Array.from({ length: QUERIES_MAX - 1 }, (_, at) => find(`expr${at + 2}`)).filter((expr) => expr !== null);
  const clickMs = readTime(get('changed_at'));
  const click = { query: Number(get('changed_query')) || 0, series: get('changed_series'), rangeMs: parseDuration(get('changed_range')) };
  return {
    expr: get('expr'),
    more,
    tab: readTab(get('tab')),
    rangeMs: parseDuration(get('range_input')) ?? FRESH.rangeMs,
    endMs: readTime(get('end_input') || get('moment_input')),
    stepMs: step > 0 ? step : null,
    density: density === 'low' || density === 'high' ? density : 'medium',
    lines: { most: Math.max(0, parseInt(get('lines'))) || FRESH.lines.most, only: get('only').split('\n').filter(Boolean) },
    order: get('sort'),
    yMin: Number.isFinite(yMin) ? yMin : null,
    refreshMs: refreshMs && Math.max(refreshMs, REFRESH_MS_MIN),
    display: get('display_mode') === 'heatmap' ? 'heatmap' : get('display_mode') === 'stacked' || get('stacked') === '1' ? 'stacked' : 'lines',
    unit: isUnit(unit) ? unit : null,
    hasExemplars: get('show_exemplars') === '1',
    click: clickMs === null ? null : { ms: clickMs, ...click },
  };
}

function readTime(text: string): number | null {
  const ms = parseTime(text, 'UTC');
  return typeof ms === 'number' ? ms : null;
}

function readTab(text: string): Tab {
  if (text === '0' || text === 'graph') return 'graph';
  return text === 'explain' ? 'explain' : 'table';
}

export function writeCells(cells: Cell[]): URLSearchParams {
  const params = new URLSearchParams();
  cells.forEach((cell, at) => {
    if (isText(cell)) params.set(`g${at}.text`, cell.text);
    else writePanel(cell, (name, value) => params.set(`g${at}.${name}`, value));
  });
  return params;
}

export function writePanel(panel: PanelState, set: (name: string, value: string) => void): void {
  const time = (ms: number) => new Date(ms).toISOString().replace(/(?:\.000)?Z$/, '').replace('T', ' ');
  set('expr', panel.expr);
  panel.more.forEach((expr, at) => set(`expr${at + 2}`, expr));
  set('tab', panel.tab);
  set('range_input', duration(panel.rangeMs));
  if (panel.endMs !== null) set('end_input', time(panel.endMs));
  if (panel.stepMs !== null) set('step_input', String(panel.stepMs / 1000));
  if (panel.density !== FRESH.density) set('res_density', panel.density);
  if (panel.lines.most !== FRESH.lines.most) set('lines', String(panel.lines.most));
  if (panel.lines.only.length > 0) set('only', panel.lines.only.join('\n'));
  if (panel.order !== '') set('sort', panel.order);
  if (panel.yMin !== null) set('y_axis_min', String(panel.yMin));
  if (panel.refreshMs !== null) set('refresh', duration(panel.refreshMs));
  if (panel.display !== 'lines') set('display_mode', panel.display);
  if (panel.unit !== null) set('unit', panel.unit);
  if (panel.hasExemplars) set('show_exemplars', '1');
  if (!panel.click) return;
  set('changed_at', time(panel.click.ms));
  if (panel.click.query > 0) set('changed_query', String(panel.click.query));
  if (panel.click.series !== '') set('changed_series', panel.click.series);
  if (panel.click.rangeMs !== null) set('changed_range', duration(panel.click.rangeMs));
}

/** The distance of points, ms: the chosen one, or the nearest that the server takes. Otherwise whole seconds, or whole slots in a long graph. */
export function stepOf(panel: PanelState): number {
  if (panel.stepMs !== null && panel.stepMs <= panel.rangeMs) return panel.rangeMs / panel.stepMs <= POINTS_MAX ? panel.stepMs : Math.ceil(panel.rangeMs / POINTS_MAX / 1000) * 1000;
  const unitsOf = (unitMs: number) => Math.max(1, Math.ceil(panel.rangeMs / DENSITIES[panel.density] / unitMs));
  const unitMs = SLOTS_MS.find((slotMs) => unitsOf(slotMs) >= SLOTS_MIN) ?? 1000;
  return unitsOf(unitMs) * unitMs;
}
