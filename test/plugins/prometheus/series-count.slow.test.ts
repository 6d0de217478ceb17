// Operators size their Prometheus by the number of series in docs/metrics.md, which grows with every new method.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { builtins } from '../../../plugins/index.ts'
import { temporary } from '../../support/node.ts'
import { scraped } from './node.ts'
import { seriesIn } from './page.ts'

/** How far a count may be from the page's rounded figure, as a share of that figure. */
const TOLERANCE = 0.05

const page = readFileSync(new URL('../../../docs/metrics.md', import.meta.url), 'utf8')
const [, statedAlone, statedWithAll] =
  /about ([\d,]+) series, or about ([\d,]+) with all built-in plugins/.exec(page) ?? []

function assertAbout(count: number, stated = ''): void {
  const figure = Number(stated.replaceAll(',', ''))
  assert.ok(
    Math.abs(count - figure) <= figure * TOLERANCE,
    `found ${count} series, but docs/metrics.md says "${stated}"`,
  )
}

test('a new node exports as many series as metrics.md says', async (t) => {
  const { scrape } = await scraped(t)
  assertAbout(seriesIn(await scrape()).size, statedAlone)
})

test('a new node with all built-in plugins exports as many series as metrics.md says', async (t) => {
  const otherNames = Object.keys(builtins).filter((name) => name !== 'prometheus')
  const plugins = {
    ...Object.fromEntries(otherNames.map((name) => [name, true])),
    backup: { dir: await temporary(t) },
    http: { port: 0 },
  }
  const { scrape } = await scraped(t, {}, { plugins })
  assertAbout(seriesIn(await scrape()).size, statedWithAll)
})
