// A timer that is awaited says whether it keeps the process alive. The defaults differ: `sleep` and `withDeadline` do, and
// `clock.after` does not. With the wrong one, a script exits with 0 in the middle of a call, or an idle process never exits.
// Other tests do not notice, because the test runner keeps their process alive.

import assert from 'node:assert/strict'
import { globSync, readFileSync } from 'node:fs'
import { test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { type CallExpression, type Node, Visitor, parseSync } from 'oxc-parser'

const root = fileURLToPath(new URL('..', import.meta.url))

/** The index of the argument with the options, by the function's name. */
const OPTIONS_AT: Readonly<Record<string, number>> = { sleep: 2, withDeadline: 4, after: 2 }

const contains = (outer: Node, inner: Node): boolean => outer.start <= inner.start && inner.end <= outer.end

/**
 * The calls in `source` that await a timer and leave out `keepAlive`. A timer of `clock.after` counts as awaited if its callback
 * names `resolve` or `reject`, if it is inside `new Promise`, or if a function around it calls `Promise.withResolvers`.
 */
function implicitTimers(source: string): CallExpression[] {
  const textOf = (node: Node | undefined): string =>
    node === undefined ? '' : source.slice(node.start, node.end)
  const calls: CallExpression[] = []
  const functions: Node[] = []
  const promises: Node[] = []
  const addFunction = (node: Node): void => void functions.push(node)
  new Visitor({
    FunctionDeclaration: addFunction,
    FunctionExpression: addFunction,
    ArrowFunctionExpression: addFunction,
    NewExpression: (node) => void (textOf(node.callee) === 'Promise' && promises.push(node)),
    CallExpression: (node) =>
      void (textOf(node.callee) === 'Promise.withResolvers' ? promises : calls).push(node),
  }).visit(parseSync('source.ts', source).program)
  const creators = promises.flatMap((promise) =>
    promise.type === 'NewExpression' ? promise : (functions.findLast((one) => contains(one, promise)) ?? []),
  )

  return calls.filter((call) => {
    const callee = textOf(call.callee)
    const name = /clock\.after$/i.test(callee) ? 'after' : callee
    if (!Object.hasOwn(OPTIONS_AT, name)) return false
    // `ref` is the same choice in `node:timers/promises`.
    if (/\b(?:keepAlive|KEEP_ALIVE|ref)\b/.test(textOf(call.arguments[OPTIONS_AT[name]!]))) return false
    if (name !== 'after') return true
    return (
      /\b(?:resolve|reject)\b/.test(textOf(call.arguments[1])) || creators.some((one) => contains(one, call))
    )
  })
}

test('every awaited timer says whether it keeps the process alive', () => {
  const files = globSync('{core,engine,plugins,runtime}/**/*.ts', { cwd: root })
    .map((path) => path.replaceAll('\\', '/'))
    // The console's app runs in a browser.
    .filter((file) => !file.startsWith('plugins/console/app/'))
  assert.ok(files.includes('core/base/time.ts'))
  const places = files.flatMap((file) => {
    const source = readFileSync(root + file, 'utf8')
    if (!/sleep|withDeadline|\.after\(/.test(source)) return []
    return implicitTimers(source).map(({ start }) => `${file}:${source.slice(0, start).split('\n').length}`)
  })
  const advice = 'pass keepAlive: true if a caller waits for the timer, and false in background work'
  assert.deepEqual(places, [], `${advice}:\n${places.join('\n')}`)
})

test('the rule finds each way to await a timer, and no other timer', () => {
  const count = (body: string): number => implicitTimers(`async function run() { ${body} }`).length
  for (const body of [
    'await sleep(clock, 1)',
    'await sleep(clock, 1, { signal })',
    'return withDeadline(clock, 1, keepAlive, late)',
    'await new Promise((done) => ctx.clock.after(1, done))',
    'const { promise, resolve: wake } = Promise.withResolvers(); clock.after(1, wake)',
    'clock.after(1, () => waiter.reject(error))',
  ])
    assert.equal(count(body), 1, body)
  for (const body of [
    'await sleep(clock, 1, { keepAlive: false })',
    'await withDeadline(clock, 1, work, late, { signal, keepAlive })',
    'await new Promise((done) => clock.after(1, done, { keepAlive: true }))',
    'clock.after(1, check)',
    'clock.after(1, check); await new Promise(listen)',
  ])
    assert.equal(count(body), 0, body)
})
