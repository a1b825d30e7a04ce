// Histograms over time as a heatmap. It zooms and takes clicks like a graph of lines.

import { useComputedColorScheme } from '@mantine/core';
import { useMemo } from 'react';

import type { MatrixSeries } from '../api';
import { plural, time } from '../format';
import { Canvas, type CanvasEvents } from './canvas';
import { heatOf, shade } from './heat';
import { short, type Span } from './lines';
import type { Drawing, Pointed } from './plot';
import { brief, type Unit } from './units';

const SHADES = [0.02, 0.1, 0.25, 0.45, 0.7, 1];

interface HeatmapProps extends CanvasEvents {
  series: MatrixSeries[];
  span: Span;
  /** Of the buckets' bounds. */
  unit: Unit;
  children: React.ReactNode;
}

export function Heatmap({ series, span, unit, children, ...events }: HeatmapProps) {
  const isDark = useComputedColorScheme('light') === 'dark';
  const heat = useMemo(() => heatOf(series, span), [series, span]);
  const drawing = useMemo((): Drawing => ({ span, lines: [], marks: [], isStacked: false, yMin: null, heat: { ...heat, unit } }), [heat, span, unit]);
  const describe = ({ step, row }: Pointed) => {
    const count = heat.counts[step]?.[row];
    if (count === undefined) return null;
    return { value: short(count), name: `${brief(heat.edges[row]!, unit)} to ${brief(heat.edges[row + 1]!, unit)}` };
  };
  const summary = `Heatmap of ${plural(heat.edges.length - 1, 'bucket')} from ${time(span.startMs)} to ${time(span.endMs)}.`;
  return (
    <div className="graph">
      <Canvas drawing={drawing} summary={summary} describe={describe} {...events} />
      <div className="legend" style={{ margin: '0.4rem 0' }}>
        <span className="shades">
          0 <i style={{ background: `linear-gradient(to right, ${SHADES.map((share) => `${shade(share, isDark)} ${100 * share}%`).join(', ')})` }} /> {short(heat.max)}
        </span>
        {heat.histograms > 1 && <span>Sum of {plural(heat.histograms, 'histogram')}.</span>}
        <span>Drag to zoom. Click a spike to find its cause.</span>
      </div>
      {children}
    </div>
  );
}
