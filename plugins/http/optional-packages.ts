/**
 * Packages that only this plugin needs. They are optional peer dependencies of Concord, loaded during the setup of
 * the plugin if the options require them. If a package is missing or has an incompatible version, the error says what
 * to install.
 *
 * package.json accepts any version of them, because npm would otherwise refuse to install Concord in an application
 * that uses another version of fastify. Each import has its own `try`, by which bundlers recognize that the package
 * may be missing.
 */
import type cors from '@fastify/cors'
import type rateLimit from '@fastify/rate-limit'
import type { fastify } from 'fastify'
import { ConcordError, missingPackage, type NeededPackage } from '../../engine/plugin.ts'
import type { HttpConfig } from './options.ts'

export interface Peers {
  readonly fastify: typeof fastify
  readonly cors?: typeof cors
  readonly rateLimit?: typeof rateLimit
}

/**
 * The first version of fastify whose router accepts the options that this plugin uses, and the supported major
 * version.
 */
const FASTIFY = { major: 5, minor: 5 } as const

const FASTIFY_RANGE = `^${FASTIFY.major}.${FASTIFY.minor}.0`

/** The plugins of fastify support its version 5 from their version 10 on. */
export const packages = ({ corsOrigins, rateLimit, docs }: HttpConfig): NeededPackage[] => [
  { name: 'fastify', version: FASTIFY_RANGE },
  ...(corsOrigins.length > 0
    ? [{ name: '@fastify/cors', version: '>=10', for: 'plugins.http.corsOrigins' }]
    : []),
  ...(rateLimit > 0 ? [{ name: '@fastify/rate-limit', version: '>=10', for: 'plugins.http.rateLimit' }] : []),
  ...(docs ? [{ name: 'swagger-ui-dist', version: '^5', for: 'the page /api/docs', optional: true }] : []),
]

/** @throws `PLUGIN_FAILED` - a package is not installed, or its version is incompatible. */
export async function loadPeers(config: HttpConfig): Promise<Peers> {
  return {
    fastify: await loadFastify(),
    ...(config.corsOrigins.length > 0 && { cors: await loadCors() }),
    ...(config.rateLimit > 0 && { rateLimit: await loadRateLimit() }),
  }
}

function noCompiler(): never {
  throw new Error('a route has given fastify a schema, but openapi/validation.ts checks the requests')
}

/** Options of fastify. By default each instance loads compilers of schemas, which take longer to load than fastify itself. */
export const WITHOUT_COMPILERS = {
  schemaController: { compilersFactory: { buildValidator: noCompiler, buildSerializer: noCompiler } },
}

async function loadFastify(): Promise<typeof fastify> {
  const user = 'plugin "http"'
  try {
    const found = await import('fastify')
    checkFastify(user, found.fastify(WITHOUT_COMPILERS).version)
    return found.fastify
  } catch (error) {
    throw missingPackage(error, user, `fastify@${FASTIFY.major}`)
  }
}

async function loadCors(): Promise<typeof cors> {
  const user = 'plugins.http.corsOrigins'
  try {
    const { default: found } = await import('@fastify/cors')
    checkFastifyRange(user, '@fastify/cors', found)
    return found
  } catch (error) {
    throw missingPackage(error, user, '@fastify/cors')
  }
}

async function loadRateLimit(): Promise<typeof rateLimit> {
  const user = 'plugins.http.rateLimit'
  try {
    const { default: found } = await import('@fastify/rate-limit')
    checkFastifyRange(user, '@fastify/rate-limit', found)
    return found
  } catch (error) {
    throw missingPackage(error, user, '@fastify/rate-limit')
  }
}

/** @throws `PLUGIN_FAILED` - the plugin does not support this version. */
export function checkFastify(user: string, version: string): void {
  const [major, minor = 0] = version.split('.').map(Number)
  if (major === FASTIFY.major && minor >= FASTIFY.minor) return
  throw incompatible(
    `${user} needs fastify ${FASTIFY_RANGE}, and ${version} is installed`,
    `fastify@${FASTIFY.major}`,
  )
}

/** Plugins of fastify declare the versions that they support, such as `5.x`. */
function checkFastifyRange(user: string, name: string, plugin: object): void {
  const about = (plugin as Record<symbol, { readonly fastify?: string } | undefined>)[
    Symbol.for('plugin-meta')
  ]
  const range = about?.fastify
  const major = /^[~^]?(\d+)/.exec(range ?? '')?.[1]
  if (major === undefined || Number(major) === FASTIFY.major) return
  const found = `the one that is installed is for fastify ${range}`
  throw incompatible(`${user} needs an ${name} for fastify ${FASTIFY.major}, and ${found}`, `${name}@latest`)
}

const incompatible = (why: string, install: string): ConcordError =>
  new ConcordError('PLUGIN_FAILED', `${why}: npm install ${install}`)
