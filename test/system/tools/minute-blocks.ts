/**
 * The data of a Prometheus that scrapes once a minute: pages are read within seconds, and stored with times
 * that are minutes apart.
 */
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { TestContext } from 'node:test'
import { temporary } from '../../support/node.ts'
import { promtool } from './prometheus.ts'

/** The page of each target. */
export type Scrape = ReadonlyMap<string, string>

export async function scrape(targets: readonly string[]): Promise<Scrape> {
  const pages = targets.map(async (target) => {
    // A node that stalls for 5 s closes an idle connection, even if a request is already on its way.
    const response = await fetch(`http://${target}/metrics`, { headers: { connection: 'close' } })
    return [target, await response.text()] as const
  })
  return new Map(await Promise.all(pages))
}

/** A data directory for Prometheus; the last scrape is at `end`, in seconds since 1970. */
export async function blocksOf(
  t: TestContext,
  job: string,
  scrapes: readonly Scrape[],
  end: number,
): Promise<string> {
  const lines = scrapes.flatMap((pages, at) =>
    [...pages].flatMap(([target, page]) =>
      samplesOf(`up 1\n${page}`, `job="${job}",instance="${target}"`, end - 60 * (scrapes.length - 1 - at)),
    ),
  )
  const dir = await temporary(t)
  const file = join(dir, 'samples.txt')
  await writeFile(file, `${lines.join('\n')}\n# EOF\n`)
  const data = join(dir, 'data')
  await promtool(['tsdb', 'create-blocks-from', 'openmetrics', file, data])
  return data
}

function samplesOf(page: string, labels: string, time: number): string[] {
  const samples = page.matchAll(/^([a-z_]\w*)(?:\{(.*)\})? (\S+)$/gm)
  return [...samples].map(
    ([, name, own, value]) => `${name}{${own === undefined ? '' : `${own},`}${labels}} ${value} ${time}`,
  )
}
