// A seeded sequence of requests, changes and revalidations for fixtures/next-reference, and its comparison on two sites.

import { inspect, isDeepStrictEqual } from 'node:util'
import { rounds } from '../../support/repeats.ts'
import { pick, type RandomInteger, seededIntegers } from '../../support/seeds.ts'
import { type Answer, HOUR_MS, type Revalidation, type Site } from './next-site.ts'

type Action =
  | Revalidation
  | { readonly call: 'get' | 'navigate'; readonly path: string }
  | { readonly call: 'change'; readonly text: string }
  | { readonly call: 'fail' | 'recover' }
  | { readonly call: 'wait'; readonly hours: number }

/** A step without a record may affect all pages. */
type Step = Action & { readonly record?: string; readonly instance: number }

const ROUNDS = rounds(12, 21)
/** A large record takes part in one of so many rounds, because its pages are costly. */
const LARGE_EVERY = 3

/** The last segment of a path names its record, and how the application reads it. */
// prettier-ignore
const PATHS = [
  '/', '/version',
  '/static/fetched-built', '/static/timed-built', '/static/memoized-built', '/static/used-built', '/static/uncached-built',
  '/static/fetched-missing', '/static/fetched-moved', '/static/timed-later', '/static/used-later',
  '/static/fetched-menu_1', '/static/fetched-menu_2', '/dynamic/fetched-menu', '/static/used-menu_1', '/dynamic/used-menu',
  '/static/fetched-large', '/dynamic-route/fetched-large', '/static/uncached-huge',
  '/listed/fetched-listed', '/listed/fetched-listed_not',
  '/dynamic/timed-live', '/dynamic/memoized-live', '/dynamic/used-live',
  '/static-route/timed-route', '/static-route/fetched-later', '/dynamic-route/fetched-api', '/dynamic-route/used-api',
  '/posts/post-built', '/posts/post-timed', '/posts/post-missing', '/posts/post-timed-missing', '/posts/post-timed-later',
  '/posts/post-moved', '/listed-posts/post-listed', '/listed-posts/post-listed_not',
]

/** What happens to the whole site, in the later rounds. Lifetimes are one day, and `'use cache'` expires after two. */
const EVENTS: readonly Action[] = [
  { call: 'wait', hours: 15 },
  { call: 'wait', hours: 15 },
  { call: 'wait', hours: 30 },
  { call: 'wait', hours: 60 },
  { call: 'revalidatePath', path: '/static/[id]', type: 'page' },
  { call: 'revalidatePath', path: '/dynamic', type: 'layout' },
  { call: 'revalidatePath', path: '/', type: 'layout' },
]

/** Orders that few seeds reach, by record. The instance is 0 unless a step names it. */
const FIXED: Record<string, readonly (Action & { readonly instance?: number })[]> = {
  // The last revalidation of a tag decides, although Next.js remembers an earlier one in the instance that made it.
  'fetched-fixed': [
    { call: 'get', path: '/static/fetched-fixed' },
    { call: 'change', text: 'changed' },
    { call: 'updateTag', tag: 'fetched-fixed' },
    { call: 'revalidateTag', tag: 'fetched-fixed', profile: 'max', instance: 1 },
    { call: 'get', path: '/static/fetched-fixed' },
    { call: 'get', path: '/static/fetched-fixed' },
  ],
  // A stale fetch is served, although its path was revalidated before it was stored.
  'timed-fixed': [
    { call: 'revalidatePath', path: '/dynamic/timed-fixed' },
    { call: 'get', path: '/dynamic/timed-fixed' },
    { call: 'change', text: 'changed' },
    { call: 'revalidateTag', tag: 'timed-fixed', profile: 'max' },
    { call: 'get', path: '/dynamic/timed-fixed' },
    { call: 'get', path: '/dynamic/timed-fixed' },
  ],
  // A 404 of the build outlasts a failed regeneration.
  'post-missing-fixed': [
    { call: 'fail' },
    { call: 'res.revalidate', path: '/posts/post-missing-fixed' },
    { call: 'get', path: '/posts/post-missing-fixed', instance: 1 },
  ],
}

export const recordOf = (path: string): string => path.split('/').at(-1)!.split('_')[0] || 'home'
const isLarge = (record: string): boolean => /large|huge/.test(record)

function anyRevalidation(chance: RandomInteger, path: string): Revalidation {
  if (/posts|version/.test(path)) return { call: chance(4) ? 'res.revalidate' : 'revalidatePath', path }
  const tag = recordOf(path)
  return pick<Revalidation>(chance, [
    { call: 'revalidateTag', tag, profile: 'max' },
    { call: 'revalidateTag', tag, profile: 'max' },
    { call: 'revalidateTag', tag, profile: { expire: 0 } },
    { call: 'updateTag', tag },
    { call: 'revalidatePath', path },
  ])
}

/** One round of one page: the source may change, and then the page is requested or revalidated. */
function* anyActions(chance: RandomInteger, path: string, round: number): Generator<Action> {
  if (chance(2)) yield { call: 'change', text: chance(8) ? `v${round}` : pick(chance, ['missing', 'moved']) }
  const fails = chance(6) === 0
  if (fails) yield { call: 'fail' }
  // In the payload of a navigation, `<main>` has only a reference to a large text.
  const canNavigate = /^\/(static|listed)\//.test(path) && !isLarge(path)
  if (chance(4) === 0) yield anyRevalidation(chance, path)
  else yield { call: canNavigate && chance(5) === 0 ? 'navigate' : 'get', path }
  if (fails) yield { call: 'recover' }
}

export function* sequence(seed: number): Generator<Step> {
  for (const [record, actions] of Object.entries(FIXED))
    for (const action of actions) yield { instance: 0, ...action, record }
  const chance = seededIntegers(seed)
  const events = EVENTS.map((event) => ({ event, at: ROUNDS / 3 + chance((ROUNDS * 2) / 3) }))
  for (let round = 0; round < ROUNDS; round++) {
    for (const { event, at } of events) if (at === round) yield { ...event, instance: chance(2) }
    for (const [record, paths] of Map.groupBy(PATHS, recordOf)) {
      if (isLarge(record) && round % LARGE_EVERY !== 0) continue
      for (const action of anyActions(chance, pick(chance, paths), round))
        yield { ...action, record, instance: chance(2) }
    }
  }
}

async function perform(site: Site, step: Step): Promise<Answer | void> {
  switch (step.call) {
    case 'get':
      return site.request(step.instance, step.path)
    case 'navigate':
      return site.request(step.instance, `${step.path}?_rsc`, { headers: { rsc: '1' } })
    case 'change':
      return void site.source.texts.set(step.record!, step.text)
    case 'fail':
      return void site.source.failing.add(step.record!)
    case 'recover':
      return void site.source.failing.delete(step.record!)
    case 'wait':
      return site.pass(step.hours * HOUR_MS)
    default:
      return site.revalidate(step.instance, step)
  }
}

const show = (value: object): string =>
  Object.values(value)
    .map((part) => (typeof part === 'string' ? part : inspect(part)))
    .join(' ')

/** Performs the steps on both sites. Describes the first difference for each record, with the steps that led to it. */
export async function differences(steps: Iterable<Step>, reference: Site, tested: Site): Promise<string[]> {
  const history: { readonly record: string | undefined; readonly line: string }[] = []
  const found = new Map<string | undefined, string>()
  for (const step of steps) {
    const [expected, actual] = await Promise.all([perform(reference, step), perform(tested, step)])
    const { record, instance, ...action } = step
    history.push({ record, line: show(action) + (expected ? ` on ${instance}: ${show(expected)}` : '') })
    if (found.has(record) || isDeepStrictEqual(actual, expected)) continue
    const lines = history.filter((past) => (past.record ?? record) === record).map(({ line }) => line)
    found.set(record, [record, ...lines, `but with Concord: ${show(actual!)}`].join('\n  '))
  }
  return [...found.values()]
}
