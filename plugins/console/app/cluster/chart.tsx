/** A chart of lines over time. Its legend has the values under the pointer, or else the latest. */
import type { VNode } from 'preact'
import { useEffect, useRef, useState } from 'preact/hooks'
import uPlot from 'uplot'
import { PageState } from '../shared/state.ts'

interface Line {
  readonly label: string
  /** The name of a colour in the style sheet. */
  readonly tone: 'accent' | 'good' | 'warn' | 'bad'
  readonly values: (number | null)[]
}

interface ChartProps {
  readonly label: string
  /** In seconds since 1970. */
  readonly times: number[]
  readonly lines: readonly Line[]
  readonly format: (value: number) => string
}

const HEIGHT = 190

const darkScheme = matchMedia('(prefers-color-scheme: dark)')
const isDark = new PageState(darkScheme.matches)
darkScheme.addEventListener('change', ({ matches }) => isDark.set(matches))

/** A canvas cannot use the variables of the style sheet. */
function colourOf(name: string, element: HTMLElement): string {
  element.style.color = `var(--${name})`
  return getComputedStyle(element).color
}

const clockTime = (seconds: number): string => new Date(seconds * 1000).toTimeString().slice(0, 5)

function optionsOf({ lines, format }: ChartProps, element: HTMLElement): uPlot.Options {
  const axis = {
    stroke: colourOf('muted', element),
    font: '12px system-ui, sans-serif',
    grid: { stroke: colourOf('line', element), width: 1 },
    ticks: { show: false },
  }
  return {
    width: element.clientWidth,
    height: HEIGHT,
    padding: [8, 16, 0, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false } },
    scales: { y: { range: (_plot, _min, max) => [0, max > 0 ? max * 1.1 : 1] } },
    axes: [
      { ...axis, size: 24, incrs: [60, 120], values: (_plot, ticks) => ticks.map(clockTime) },
      { ...axis, size: 60, values: (_plot, ticks) => ticks.map(format) },
    ],
    series: [
      {},
      // In reverse, so that the first line is on top where they coincide.
      ...lines.toReversed().map(({ tone }): uPlot.Series => {
        const stroke = colourOf(tone, element)
        return { stroke, width: 1.5, points: { show: false, filter: isolatedPoints, size: 4, fill: stroke } }
      }),
    ],
  }
}

/** A value between two gaps has no line, so it is drawn as a point. */
function isolatedPoints({ data }: uPlot, series: number): number[] {
  const values = data[series]!
  return [...values.keys()].filter(
    (at) => values[at] != null && values[at - 1] == null && values[at + 1] == null,
  )
}

export function Chart(props: ChartProps): VNode {
  const { label, times, lines, format } = props
  const element = useRef<HTMLDivElement>(null)
  const plot = useRef<uPlot>(null)
  const [pointedAt, setPointedAt] = useState<number | null>()
  const scheme = isDark.use()
  useEffect(() => {
    const parent = element.current!
    const hooks = { setCursor: [({ cursor }: uPlot) => setPointedAt(cursor.idx)] }
    const chart = (plot.current = new uPlot({ ...optionsOf(props, parent), hooks }, undefined, parent))
    const observer = new ResizeObserver(() => chart.setSize({ width: parent.clientWidth, height: HEIGHT }))
    observer.observe(parent)
    return () => {
      observer.disconnect()
      chart.destroy()
    }
  }, [scheme])
  useEffect(
    () => plot.current!.setData([times, ...lines.toReversed().map(({ values }) => values)]),
    [times, scheme],
  )
  const text = (value: number | null | undefined): string => (value == null ? '–' : format(value))
  const peaks = lines.map((line) => `${line.label} ${text(Math.max(...line.values.map(Number)))}`)
  return (
    <>
      <div ref={element} class="chart" role="img" aria-label={`${label}. Highest: ${peaks.join(', ')}`} />
      <dl class="legend">
        {lines.map((line) => (
          <div class={line.tone}>
            <dt>{line.label}</dt>
            <dd>{text(line.values.at(pointedAt ?? -1))}</dd>
          </div>
        ))}
      </dl>
    </>
  )
}
