/** The chart of the README: one panel of horizontal bars for each comparison, each panel with its own linear scale. */
import { type Comparison, rounded } from './comparisons.ts'

const COLUMNS = 2
const MARGIN = 16
const PANEL_WIDTH = 420
const NAME_WIDTH = 165
/** The rest of a panel's width is for the figure behind the longest bar. */
const BAR_WIDTH = 180
const ROW = 19
const TITLE = 24
const GAP = 16

const STYLE = `
text { font: 12px system-ui, sans-serif; fill: #1f2328 }
.title { font-weight: 600 } .note { fill: #59636e } .page { fill: #fff } .ours { fill: #0969da } .peer { fill: #afb8c1 }
@media (prefers-color-scheme: dark) {
  text { fill: #e6edf3 } .note { fill: #9198a1 } .page { fill: #0d1117 } .ours { fill: #4493f8 } .peer { fill: #59636e }
}`

export function chartOf(comparisons: readonly Comparison[], caption: string): string {
  const parts: string[] = []
  let top = MARGIN
  for (let from = 0; from < comparisons.length; from += COLUMNS) {
    const row = comparisons.slice(from, from + COLUMNS)
    parts.push(...row.map((each, column) => panelOf(each, MARGIN + column * PANEL_WIDTH, top)))
    top += TITLE + Math.max(...row.map(({ figures }) => figures.length)) * ROW + GAP
  }
  const [width, height] = [2 * MARGIN + COLUMNS * PANEL_WIDTH, top + 12 + MARGIN]
  return [
    `<svg xmlns="http://www.w3.org/2000/svg" width="${width}" height="${height}" viewBox="0 0 ${width} ${height}" role="img">`,
    '<title>Concord beside other stores</title>',
    `<style>${STYLE}\n</style>`,
    '<rect class="page" width="100%" height="100%" rx="6"/>',
    ...parts,
    `<text class="note" x="${MARGIN}" y="${top + 10}">${escaped(caption)}</text>`,
    '</svg>\n',
  ].join('\n')
}

function panelOf({ title, unit, figures }: Comparison, left: number, top: number): string {
  const most = Math.max(...figures.map(({ value }) => value))
  const bars = figures.map(({ name, value }, at) => {
    const y = TITLE + at * ROW
    const width = Math.max(1, Math.round((value / most) * BAR_WIDTH))
    return (
      `<text x="${NAME_WIDTH - 6}" y="${y + 11}" text-anchor="end">${escaped(name)}</text>` +
      `<rect class="${name.startsWith('Concord') ? 'ours' : 'peer'}" x="${NAME_WIDTH}" y="${y}" width="${width}" height="14"/>` +
      `<text x="${NAME_WIDTH + width + 5}" y="${y + 11}">${rounded(value)}</text>`
    )
  })
  const scale = unit === 'ms' ? 'ms, less is better' : unit
  const heading = `<text y="13"><tspan class="title">${escaped(title)}</tspan><tspan class="note" dx="6">${scale}</tspan></text>`
  return [`<g transform="translate(${left} ${top})">`, heading, ...bars, '</g>'].join('\n')
}

const escaped = (text: string): string => text.replaceAll('&', '&amp;').replaceAll('<', '&lt;')
