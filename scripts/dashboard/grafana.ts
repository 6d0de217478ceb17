/** Rows of panels, in the JSON format of Grafana. */

export interface Panel {
  readonly title: string
  /** Shown beside the title: what the metric means, and when it is bad. */
  readonly description: string
  /** PromQL by legend. `{{label}}` in a legend is the label's value. */
  readonly queries: Readonly<Record<string, string>>
  /** `number`: the last value, in large type; with its name, if the legend has a label. Default: a graph over time. */
  readonly as?: 'number'
  /** A unit of Grafana: `s`, `bytes`, `ops` (per second), `percentunit`. Default: a plain number. */
  readonly unit?: string
  /** The lowest value at which a colour applies; the first one also applies to all values below. Default: green. */
  readonly colours?: Readonly<Partial<Record<'green' | 'orange' | 'red', number>>>
  /** Texts that are shown instead of values. */
  readonly words?: Readonly<Record<number, string>>
  /** A text that is shown instead of all values from this one on. */
  readonly wordFrom?: readonly [from: number, text: string]
}

export interface Row {
  readonly title: string
  readonly panels: readonly Panel[]
}

type Json = Readonly<Record<string, unknown>>

/** Refers to the variable, so that the dashboard finds its data wherever it is loaded. */
export const DATASOURCE = { type: 'prometheus', uid: '${datasource}' }

/**
 * Grafana makes `$__rate_interval` at least four times this, which includes two samples even at a scrape interval of
 * a minute.
 */
const SMALLEST_STEP = '1m'

const COLUMNS = 24
const NUMBER = { w: 4, h: 4 }
const GRAPH = { w: 8, h: 7 }

/** Places the rows one below the other, and the panels of each from left to right. */
export function layOut(rows: readonly Row[]): Json[] {
  const made: Json[] = []
  let y = 0
  for (const { title, panels } of rows) {
    const gridPos = { x: 0, y: y++, w: COLUMNS, h: 1 }
    made.push({ id: made.length + 1, type: 'row', title, collapsed: false, gridPos, panels: [] })
    let x = 0
    let below = y
    for (const panel of panels) {
      const { w, h } = panel.as === 'number' ? NUMBER : GRAPH
      if (x + w > COLUMNS) {
        x = 0
        y = below
      }
      made.push({ id: made.length + 1, ...panelJson(panel), gridPos: { x, y, w, h } })
      x += w
      below = Math.max(below, y + h)
    }
    y = below
  }
  return made
}

function panelJson(panel: Panel): Json {
  const isNumber = panel.as === 'number'
  return {
    type: isNumber ? 'stat' : 'timeseries',
    title: panel.title,
    description: panel.description,
    datasource: DATASOURCE,
    targets: Object.entries(panel.queries).map(([legendFormat, expr], at) => ({
      refId: String.fromCodePoint(65 + at),
      datasource: DATASOURCE,
      editorMode: 'code',
      expr,
      legendFormat,
      interval: SMALLEST_STEP,
      instant: isNumber,
      range: !isNumber,
    })),
    fieldConfig: { defaults: defaultsOf(panel), overrides: [] },
    options: isNumber ? numberOptions(panel) : GRAPH_OPTIONS,
  }
}

function defaultsOf({ as, unit = 'short', colours = { green: 0 }, words, wordFrom }: Panel): Json {
  const steps = Object.entries(colours).map(([color, from], at) => ({ color, value: at === 0 ? null : from }))
  const mappings = [...(words ? [mapping(words)] : []), ...(wordFrom ? [rangeMapping(...wordFrom)] : [])]
  const common = { unit, thresholds: { mode: 'absolute', steps }, mappings }
  if (as === 'number') return { ...common, color: { mode: 'thresholds' } }
  const thresholdsStyle = { mode: steps.length > 1 ? 'dashed' : 'off' }
  const custom = { fillOpacity: 10, showPoints: 'auto', thresholdsStyle }
  return { ...common, color: { mode: 'palette-classic' }, min: 0, custom }
}

const mapping = (words: Readonly<Record<number, string>>): Json => ({
  type: 'value',
  options: Object.fromEntries(Object.entries(words).map(([value, text]) => [value, { text }])),
})

const rangeMapping = (from: number, text: string): Json => ({
  type: 'range',
  // The range needs an end, because Grafana 10 and 11 treat `to: null` as 0.
  options: { from, to: Number.MAX_SAFE_INTEGER, result: { text } },
})

const numberOptions = ({ queries }: Panel): Json => ({
  colorMode: 'value',
  graphMode: 'none',
  reduceOptions: { calcs: ['lastNotNull'], fields: '', values: false },
  // `auto` hides the name of a single series: three nodes of one version would be shown as just "3".
  textMode: Object.keys(queries).some((legend) => legend.includes('{{')) ? 'value_and_name' : 'auto',
})

const GRAPH_OPTIONS = {
  legend: { calcs: [], displayMode: 'list', placement: 'bottom', showLegend: true },
  tooltip: { mode: 'multi', sort: 'desc' },
}
