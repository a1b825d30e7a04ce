// What lines and heatmaps share: the plot, its tooltip, and the arrow keys that do what the mouse does.

import 'uplot/dist/uPlot.min.css';

import { useComputedColorScheme } from '@mantine/core';
import { useElementSize, useMergedRef } from '@mantine/hooks';
import { type KeyboardEvent, type ReactNode, useEffect, useEffectEvent, useRef, useState } from 'react';

import { time } from '../format';
import { useZone } from '../zone';
import { type Line, timeAt } from './lines';
import { type Drawing, HEIGHT, type Moments, Plot, type Pointed } from './plot';

export interface CanvasEvents {
  moments: Moments;
  onZoom: (startMs: number, endMs: number) => void;
  /** With the line under the pointer, if there is one. */
  onMoment: (ms: number, line: Line | null) => void;
}

interface CanvasProps extends CanvasEvents {
  drawing: Drawing;
  summary: string;
  /** What the tooltip says of a place. */
  describe: (pointed: Pointed) => { value: string; name: string; swatch?: ReactNode } | null;
  /** The line to lift out of the others. */
  lifted?: Line | null;
  onStep?: (step: number | null) => void;
}

/** By how many steps and lines a key moves the cursor. */
const MOVES: Record<string, [number, number]> = {
  ArrowLeft: [-1, 0],
  ArrowRight: [1, 0],
  ArrowUp: [0, -1],
  ArrowDown: [0, 1],
  Home: [-Infinity, 0],
  End: [Infinity, 0],
};

export function Canvas({ drawing, summary, describe, lifted = null, moments, onStep, onZoom, onMoment }: CanvasProps) {
  const isDark = useComputedColorScheme('light') === 'dark';
  const zone = useZone();
  const [pointed, setPointed] = useState<Pointed | null>(null);
  const [isByKey, setIsByKey] = useState(false);
  const host = useRef<HTMLDivElement>(null);
  const { ref: measured, width } = useElementSize<HTMLDivElement>();
  const plot = useRef<Plot | null>(null);
  const point = useEffectEvent((place: Pointed | null) => {
    setPointed(place);
    onStep?.(place?.step ?? null);
  });
  const choose = useEffectEvent(onMoment);
  const zoom = useEffectEvent(onZoom);
  const currentMoments = useEffectEvent(() => moments);

  useEffect(() => {
    const made = new Plot(host.current!, {
      ...drawing,
      isDark,
      zone,
      moments: currentMoments(),
      onPoint: (place) => point(place),
      onMoment: (ms, line) => choose(ms, line),
      onZoom: (startMs, endMs) => zoom(startMs, endMs),
    });
    plot.current = made;
    return () => {
      made.destroy();
      point(null);
    };
  }, [drawing, isDark, zone]);
  useEffect(() => plot.current?.resize(width), [width]);
  useEffect(() => plot.current?.mark(moments), [moments]);
  useEffect(() => plot.current?.lift(lifted), [lifted]);

  const press = (event: KeyboardEvent) => {
    const move = MOVES[event.key];
    if (move) plot.current?.move(move[0] * (event.shiftKey ? 10 : 1), move[1]);
    else if (event.key === 'Enter') plot.current?.chooseHere();
    else return;
    setIsByKey(true);
    event.preventDefault();
  };
  const told = pointed && describe(pointed);
  const at = pointed && time(timeAt(drawing.span, pointed.step));
  const label = `${summary} Arrow keys move the cursor, Enter finds the cause of a spike. The Table tab has the values.`;
  return (
    <div style={{ position: 'relative' }}>
      <div ref={useMergedRef(host, measured)} role="application" aria-roledescription="graph" aria-label={label} tabIndex={0} onKeyDown={press} onMouseMove={() => setIsByKey(false)} style={{ minHeight: HEIGHT }} />
      {pointed && told && (
        <div className="tooltip" aria-hidden="true" style={placeOf(pointed, width)}>
          {told.swatch} <strong>{told.value}</strong>
          <div className="mono">{told.name}</div>
          <div>{at}</div>
        </div>
      )}
      <div role="status" className="visually-hidden">
        {isByKey && told ? `${told.value} at ${at}, ${told.name}` : ''}
      </div>
    </div>
  );
}

/** Beside the cursor, towards the middle of the graph. */
function placeOf({ left, top }: Pointed, width: number) {
  return { top: Math.max(0, top - 20), ...(left > width / 2 ? { right: width - left + 14 } : { left: left + 14 }) };
}
