/** The secondary storage under better-auth, which is among the packages of the tools because of its size. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { secondaryStorage } from '../../../runtime/adapters/better-auth.ts'
import { Stream } from '../../../runtime/testing/prng.ts'
import { otherProcess } from '../../runtime/adapters/other-process.ts'
import { fileNode, memoryNode, temporary } from '../../support/node.ts'
import { seeds } from '../../support/seeds.ts'
import { type Answer, type App, type Call, createApp, USERS } from './better-auth-app.ts'

const askForLink = async (app: App, name: string): Promise<string> =>
  (await app({ path: '/sign-in/magic-link', body: { email: `${name}@example.com` } })).token!
const followLink = (token: string): Call => ({ path: `/magic-link/verify?token=${token}` })

/** An answer without its random tokens and its times. */
function summaryOf({ status, body }: Answer): string {
  const detail = Array.isArray(body) ? body.length : (body as { user?: { id: string } } | null)?.user?.id
  return `${status} ${detail ?? '-'}`
}

async function play(app: App, seed: number): Promise<string[]> {
  const random = new Stream(seed, 'better-auth')
  const [tokens, cookies, answers] = [['x'.repeat(3000)], [''], [] as string[]]
  for (let step = 0; step < 120; step++) {
    if (random.chance(0.3)) tokens.push(await askForLink(app, random.pick(USERS)))
    const cookie = random.pick(cookies.slice(-3))
    const call = random.pick<Call>([
      followLink(tokens.at(-1)!),
      followLink(random.pick(tokens)),
      { path: '/get-session', cookie },
      { path: '/list-sessions', cookie },
      { path: random.pick(['/sign-out', '/revoke-other-sessions']), cookie, body: {} },
      { path: '/ok', address: random.pick([`192.0.2.${seed % 256}`, `2001:db8:${seed}::1`]) },
    ])
    const answer = await app(call)
    if (call.path.startsWith('/magic-link') && answer.status === 200) cookies.push(answer.cookie)
    answers.push(`${call.path.split('?')[0]} ${summaryOf(answer)}`)
  }
  return answers
}

for (const seed of seeds(10)) {
  test(`better-auth answers as it does with its own memory (seed ${seed})`, async (t) => {
    const db = await memoryNode(t, { plugins: { coordination: true } })
    const answers = await play(createApp({ secondaryStorage: secondaryStorage(db) }), seed)
    assert.deepEqual(answers, await play(createApp(), seed))
    for (const wanted of [/^\/ok 429/, /^\/get-session 200 \w/, /verify 302/])
      assert.ok(
        answers.some((answer) => wanted.test(answer)),
        `no answer matches ${wanted}`,
      )
  })
}

test('two processes share links, sessions and rate limits, one of them under a narrow token', async (t) => {
  const dir = await temporary(t)
  const node = await fileNode(t, dir, { plugins: { coordination: true, auth: true } })
  const { token } = await node.plugin('auth').createToken({
    name: 'app',
    grants: [
      { prefix: 'better-auth/', permissions: ['read', 'write', 'delete'] },
      { prefix: 'limits/better-auth/', permissions: ['write'] },
    ],
  })
  const here = createApp({ secondaryStorage: secondaryStorage(node.with({ token })) })
  const there = await otherProcess<Call, Answer>(
    t,
    join(dir, 'data'),
    token,
    `
    const { secondaryStorage } = await import('concord-kv/adapters/better-auth')
    const { createApp } = await import('${new URL('better-auth-app.ts', import.meta.url).href}')
    return createApp({ secondaryStorage: secondaryStorage(db) })`,
  )
  const everywhere = (call: Call): Promise<Answer[]> =>
    Promise.all([there, there, there, there, here, here, here, here].map((app) => app(call)))

  const attempts = await everywhere(followLink(await askForLink(there, 'ada')))
  const signedIn = attempts.filter(({ status }) => status === 200)
  assert.equal(signedIn.length, 1)
  const { cookie } = signedIn[0]!
  const sessions = async (): Promise<Set<string>> =>
    new Set((await everywhere({ path: '/get-session', cookie })).map(summaryOf))
  assert.deepEqual(await sessions(), new Set(['200 ada']))
  await there({ path: '/sign-out', cookie, body: {} })
  assert.deepEqual(await sessions(), new Set(['200 -']))

  const statuses = (await everywhere({ path: '/ok' })).map(({ status }) => status)
  assert.deepEqual(
    statuses.sort((a, b) => a - b),
    [200, 200, 200, 200, 200, 429, 429, 429],
  )
})
