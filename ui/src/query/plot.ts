// The drawing itself: uPlot with lines or a heatmap, marks for the click and the compared times, and the line under the cursor lifted out.

import uPlot from 'uplot';

import { clock, time } from '../format';
import type { Zone } from '../zone';
import { type Heat, shade } from './heat';
import { colourOf, dashOf, hasLonePoint, type Line, type Span, stack, timesOf } from './lines';
import { brief, ticks, type Unit } from './units';

export const HEIGHT = 340;
/** A press that moves less than this is no drag, px. */
const PRESS_MAX = 4;
/** How far from the cursor a line may be and still be meant, px. */
const NEAR_MAX = 60;
/** At most this many bounds of a heatmap are written on its axis. */
const BOUNDS_MAX = 12;
const FONT = '12px system-ui';

/** A mark on the graph. */
export interface Mark {
  /** Seconds since the epoch. */
  time: number;
  value: number;
}

/** Where the cursor is: a step, the line or the heatmap's row that is meant, and the place in the graph in px. */
export interface Pointed {
  step: number;
  line: Line | null;
  row: number;
  left: number;
  top: number;
}

/** What is drawn: lines, or a heatmap with the unit of its bounds. */
export interface Drawing {
  span: Span;
  lines: Line[];
  marks: Mark[];
  isStacked: boolean;
  /** Where the left axis begins; null to fit the values. */
  yMin: number | null;
  heat: (Heat & { unit: Unit }) | null;
}

/** The time that was clicked, and the two that were compared for it, ms. */
export interface Moments {
  clickMs: number | null;
  compared: readonly [number, number] | null;
}

interface PlotOptions extends Drawing {
  isDark: boolean;
  zone: Zone;
  moments: Moments;
  onPoint: (pointed: Pointed | null) => void;
  onMoment: (ms: number, line: Line | null) => void;
  onZoom: (startMs: number, endMs: number) => void;
}

export class Plot {
  private readonly plot: uPlot;
  private readonly times: number[];
  /** The line that a key chose, so that equal values can be told apart. */
  private byKey: Line | null = null;
  private pointed: Pointed | null = null;
  /** The unit of the left axis, and that of the right one where queries differ. */
  private readonly units: Unit[];

  constructor(
    private readonly host: HTMLElement,
    private readonly options: PlotOptions,
  ) {
    const { lines, span, isStacked } = options;
    this.times = timesOf(span);
    const units = [...new Set(lines.toSorted((a, b) => a.query - b.query).map((line) => line.unit))];
    // Lines of a third unit share the right axis, and stacked lines the left: it then shows plain numbers.
    this.units = isStacked && units.length > 1 ? ['none'] : units.length > 2 ? [units[0]!, 'none'] : units;
    const drawn = isStacked ? stack(lines) : lines.map((line) => line.values);
    // uPlot draws no axis for a scale without a series.
    const values = options.heat ? [this.times.map(() => 0)] : drawn;
    this.plot = new uPlot(this.settings(), [this.times, ...values] as uPlot.AlignedData, host);
    const over = this.plot.over;
    let pressedAt = 0;
    over.addEventListener('mousedown', (event) => (pressedAt = event.clientX));
    over.addEventListener('click', (event) => {
      const step = this.plot.cursor.idx;
      if (Math.abs(event.clientX - pressedAt) < PRESS_MAX && step !== null && step !== undefined) this.choose(step);
    });
  }

  destroy() {
    this.plot.destroy();
  }

  mark(moments: Moments) {
    if (moments === this.options.moments) return;
    this.options.moments = moments;
    this.plot.redraw(false);
  }

  resize(width: number) {
    if (width === 0 || width === this.plot.width) return;
    // The tooltip would stay where the cursor was, which may be outside the window now.
    this.plot.setCursor({ left: -1, top: -1 });
    this.plot.setSize({ width, height: HEIGHT });
  }

  /** Lifts a line out of the others; null shows all alike again. */
  lift(line: Line | null) {
    const at = line ? this.options.lines.indexOf(line) : -1;
    // uPlot takes null for none, which its types do not say.
    this.plot.setSeries((at === -1 ? null : at + 1) as number, { focus: true }, false);
  }

  /** Moves the cursor by steps, and to the next line or row above or below. */
  move(steps: number, lines: number) {
    const last = this.times.length - 1;
    const step = Math.min(last, Math.max(0, (this.pointed?.step ?? last) + steps));
    const left = this.plot.valToPos(this.times[step]!, 'x');
    if (this.options.heat) {
      const row = Math.min(this.options.heat.edges.length - 2, Math.max(0, (this.pointed?.row ?? 0) - lines));
      this.plot.setCursor({ left, top: this.plot.valToPos(row + 0.5, 'y') });
      return;
    }
    const there = this.options.lines.filter((line) => this.heightOf(line, step) !== null);
    there.sort((a, b) => this.heightOf(a, step)! - this.heightOf(b, step)!);
    const before = this.pointed?.line ? there.indexOf(this.pointed.line) : -1;
    const at = before === -1 ? 0 : Math.min(there.length - 1, Math.max(0, before + lines));
    this.byKey = there[at] ?? null;
    const top = this.byKey ? this.heightOf(this.byKey, step)! : 0;
    this.plot.setCursor({ left, top });
    this.byKey = null;
  }

  /** Chooses the moment under the cursor. */
  chooseHere() {
    if (this.pointed) this.choose(this.pointed.step);
  }

  private choose(step: number) {
    this.options.onMoment(Math.round(this.times[step]! * 1000), this.pointed?.line ?? null);
  }

  private scaleOf(line: Line): string {
    return this.units.length > 1 && line.unit !== this.units[0] ? 'right' : 'y';
  }

  /** Where a line is at a step, px from above. */
  private heightOf(line: Line, step: number): number | null {
    const value = this.plot.data[this.options.lines.indexOf(line) + 1]?.[step];
    return value === null || value === undefined || line.values[step] === null ? null : this.plot.valToPos(value, this.scaleOf(line));
  }

  private point(self: uPlot) {
    const { idx, left, top } = self.cursor;
    if (idx === null || idx === undefined || left === undefined || top === undefined || left < 0) {
      this.pointed = null;
    } else {
      const row = Math.floor(self.posToVal(top, 'y'));
      this.pointed = { step: idx, line: this.byKey ?? this.nearest(idx, top), row, left: left + self.over.offsetLeft, top };
    }
    this.lift(this.pointed?.line ?? null);
    this.options.onPoint(this.pointed);
  }

  private nearest(step: number, top: number): Line | null {
    let [found, least]: [Line | null, number] = [null, NEAR_MAX];
    this.options.lines.forEach((line, at) => {
      const value = this.plot.data[at + 1]![step];
      if (value === null || value === undefined || line.values[step] === null) return;
      const distance = Math.abs(this.plot.valToPos(value, this.scaleOf(line)) - top);
      if (distance < least) [found, least] = [line, distance];
    });
    return found;
  }

  private settings(): uPlot.Options {
    const { lines, span, heat, isStacked, yMin, isDark, zone, onZoom } = this.options;
    const style = getComputedStyle(document.documentElement);
    const grid = { stroke: style.getPropertyValue('--line'), width: 1 };
    const axis = { stroke: style.getPropertyValue('--mantine-color-dimmed'), grid, ticks: grid, font: FONT };
    const fitAxis = (_: uPlot, least: number | null, most: number | null): uPlot.Range.MinMax => {
      if (least === null || most === null) return [0, 1];
      const [low, high] = uPlot.rangeNum(Math.min(least, yMin ?? least), Math.max(most, yMin ?? most), 0.1, true);
      return [yMin ?? low, high];
    };
    return {
      width: this.host.clientWidth,
      height: HEIGHT,
      legend: { show: false },
      focus: { alpha: 0.25 },
      cursor: { drag: { x: true, y: false, setScale: false }, points: { show: false } },
      scales: { x: { time: true, range: [span.startMs / 1000, span.endMs / 1000] }, y: heat ? { range: [0, heat.edges.length - 1] } : { range: fitAxis } },
      tzDate: (seconds) => (zone === 'utc' ? uPlot.tzDate(new Date(seconds * 1000), 'Etc/UTC') : new Date(seconds * 1000)),
      axes: [{ ...axis, space: 76, values: axisTimes }, ...this.valueAxes({ ...axis, size: axisWidth })],
      bands: isStacked ? lines.slice(1).map((_, band): uPlot.Band => ({ series: [band + 2, band + 1] })) : [],
      series: [
        {},
        ...(heat ? [{ paths: () => null, points: { show: false } }] : []),
        ...lines.map((line): uPlot.Series => {
          const colour = colourOf(line, isDark);
          const dash = dashOf(line);
          return {
            scale: this.scaleOf(line),
            stroke: colour,
            width: 1.75,
            spanGaps: false,
            points: hasLonePoint(line) ? { show: true, size: 4 } : { show: false },
            ...(dash ? { dash } : {}),
            ...(isStacked ? { fill: `${colour}55` } : {}),
          };
        }),
      ],
      hooks: {
        draw: [(self) => this.drawHeat(self), (self) => this.drawMoments(self, style), (self) => this.drawMarks(self, style)],
        setCursor: [(self) => this.point(self)],
        setSelect: [
          (self) => {
            if (self.select.width < PRESS_MAX) return;
            const start = self.posToVal(self.select.left, 'x');
            const end = self.posToVal(self.select.left + self.select.width, 'x');
            onZoom(Math.round(start * 1000), Math.round(end * 1000));
          },
        ],
      },
    };
  }

  private valueAxes(axis: uPlot.Axis): uPlot.Axis[] {
    const { heat } = this.options;
    if (heat) {
      const every = Math.ceil(heat.edges.length / BOUNDS_MAX);
      const rows = heat.edges.map((_, row) => row).filter((row) => row % every === 0);
      return [{ ...axis, splits: rows, values: rows.map((row) => brief(heat.edges[row]!, heat.unit)) }];
    }
    return this.units.map((unit, side) => ({
      ...axis,
      values: (_: uPlot, values: number[]) => ticks(values, unit),
      ...(unit.startsWith('bytes') && { incrs: POWERS_OF_TWO }),
      ...(side === 1 && { scale: 'right', side: 1, grid: { show: false } }),
    }));
  }

  private drawHeat(plot: uPlot) {
    const { heat, isDark } = this.options;
    if (!heat) return;
    const { ctx } = plot;
    const { times } = this;
    // A cell reaches half way to its neighbours.
    const x = (step: number) => Math.round(plot.valToPos(((times[step - 1] ?? times[0]!) + (times[step] ?? times.at(-1)!)) / 2, 'x', true));
    const y = (row: number) => Math.round(plot.valToPos(row, 'y', true));
    ctx.save();
    heat.counts.forEach((rows, step) => {
      rows.forEach((count, row) => {
        if (count <= 0) return;
        ctx.fillStyle = shade(count / heat.max, isDark);
        ctx.fillRect(x(step), y(row + 1), x(step + 1) - x(step), y(row) - y(row + 1));
      });
    });
    ctx.restore();
  }

  /** Draws a line at each of the two compared times, with its name on the outer side; without them, one at the click. */
  private drawMoments(plot: uPlot, style: CSSStyleDeclaration) {
    const { ctx, bbox } = plot;
    const { clickMs, compared } = this.options.moments;
    const times = compared ?? (clickMs === null ? [] : [clickMs]);
    ctx.save();
    ctx.fillStyle = style.getPropertyValue('--bad');
    ctx.font = FONT.replace('12', String(12 * devicePixelRatio));
    ctx.textBaseline = 'bottom';
    times.forEach((ms, at) => {
      const x = plot.valToPos(ms / 1000, 'x', true);
      if (x < bbox.left || x > bbox.left + bbox.width) return;
      ctx.setLineDash(compared && at === 0 ? [5 * devicePixelRatio, 4 * devicePixelRatio] : []);
      ctx.beginPath();
      ctx.moveTo(x, bbox.top);
      ctx.lineTo(x, bbox.top + bbox.height);
      // With a rim, so that it shows on the cells of a heatmap.
      for (const [colour, width] of [['--surface', 3.5], ['--bad', 1.5]] as const) {
        ctx.strokeStyle = style.getPropertyValue(colour);
        ctx.lineWidth = width * devicePixelRatio;
        ctx.stroke();
      }
      ctx.textAlign = at === 0 ? 'right' : 'left';
      if (compared) ctx.fillText(at === 0 ? 'before ' : ' after', x, bbox.top);
    });
    ctx.restore();
  }

  /** Draws a diamond for each mark; one beyond the axis lies on its border. */
  private drawMarks(plot: uPlot, style: CSSStyleDeclaration) {
    const { ctx, bbox } = plot;
    const half = 4 * devicePixelRatio;
    const isInside = (x: number) => x >= bbox.left && x <= bbox.left + bbox.width;
    ctx.save();
    ctx.fillStyle = style.getPropertyValue('--warn');
    for (const { value, time: seconds } of this.options.marks) {
      const x = plot.valToPos(seconds, 'x', true);
      const y = Math.min(Math.max(plot.valToPos(value, 'y', true), bbox.top), bbox.top + bbox.height);
      if (!isInside(x)) continue;
      ctx.beginPath();
      ctx.moveTo(x, y - half);
      ctx.lineTo(x + half, y);
      ctx.lineTo(x, y + half);
      ctx.lineTo(x - half, y);
      ctx.fill();
    }
    ctx.restore();
  }
}

/** Distances between the ticks of an axis of bytes. */
const POWERS_OF_TWO = Array.from({ length: 90 }, (_, power) => 2 ** (power - 20));

/** Room for the longest label of an axis, px. */
function axisWidth(_: uPlot, labels: string[] | null): number {
  return 22 + 7 * Math.max(4, ...(labels ?? []).map((label) => label.length));
}

function axisTimes(_: uPlot, splits: number[], __: number, ___: number, gap: number): string[] {
  let day = '';
  return splits.map((seconds) => {
    const [date, of] = [time(seconds * 1000).slice(5, 10), clock(seconds * 1000)];
    const isNew = date !== day;
    day = date;
    const shown = gap >= 60 ? of.slice(0, 5) : of;
    return isNew ? `${shown}\n${date}` : shown;
  });
}
