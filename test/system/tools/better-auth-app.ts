/** An application with better-auth, whose users sign in by a link. */
import { betterAuth, type BetterAuthOptions } from 'better-auth/minimal'
import { memoryAdapter } from 'better-auth/adapters/memory'
import { magicLink } from 'better-auth/plugins/magic-link'

// The library sends telemetry only to the endpoint in this variable, which would override its option.
delete process.env['BETTER_AUTH_TELEMETRY_ENDPOINT']

const BASE_URL = 'http://localhost'
export const USERS = ['ada', 'bob'] as const

export interface Answer {
  readonly status: number
  readonly body: unknown
  readonly cookie: string
  /** The token of the link that the request has sent. */
  readonly token: string | undefined
}

export interface Call {
  readonly path: string
  readonly body?: object
  readonly cookie?: string
  readonly address?: string
}

export type App = (call: Call) => Promise<Answer>

/** Without `secondaryStorage`, the library keeps everything in its own memory. No request leaves the process. */
export function createApp(options: Pick<BetterAuthOptions, 'secondaryStorage'> = {}): App {
  const now = new Date()
  const user = USERS.map((name) => ({
    id: name,
    name,
    email: `${name}@example.com`,
    emailVerified: true,
    createdAt: now,
    updatedAt: now,
  }))
  let token: string | undefined
  const auth = betterAuth({
    ...options,
    baseURL: BASE_URL,
    secret: 'a secret for tests, of more than 32 characters',
    database: memoryAdapter({ user, session: [], account: [], verification: [] }),
    telemetry: { enabled: false },
    logger: { disabled: true },
    rateLimit: { enabled: true, window: 3600, max: 1000, customRules: { '/ok': { window: 3600, max: 5 } } },
    plugins: [
      magicLink({
        rateLimit: { window: 3600, max: 1000 },
        sendMagicLink: (link) => void (token = link.token),
      }),
    ],
  })
  return async ({ path, body, cookie = '', address = '192.0.2.1' }) => {
    const headers = {
      cookie,
      origin: BASE_URL,
      'content-type': 'application/json',
      'x-forwarded-for': address,
    }
    const post = body === undefined ? {} : { method: 'POST', body: JSON.stringify(body) }
    const response = await auth.handler(new Request(`${BASE_URL}/api/auth${path}`, { headers, ...post }))
    const text = await response.text()
    const cookies = response.headers.getSetCookie().map((line) => line.split(';')[0])
    return { status: response.status, body: text && JSON.parse(text), cookie: cookies.join('; '), token }
  }
}
