/**
 * Loads the npm packages that the plugin `http` needs: fastify, and its plugins for CORS and rate limits if the options
 * ask for them. An application that serves no HTTP should not have to install these packages. So they are optional peer
 * dependencies of Concord, and are imported while the plugin is set up. If a package is missing or has an incompatible
 * version, the error says what to install.
 *
 * The versions are checked here, and package.json accepts any version. Otherwise npm would refuse to install Concord in
 * an application that uses another version of fastify, even if that application leaves this plugin off.
 *
 * The three `load…` functions look alike, but each import needs its own `try`, by which bundlers recognize that the
 * package may be missing. In each `catch`, `missingPackage` turns "module not found" into an error that
 * names the `npm install` command, and returns any other error unchanged.
 */
import type cors from '@fastify/cors'
import type rateLimit from '@fastify/rate-limit'
import type { fastify } from 'fastify'
import { ConcordError, missingPackage, type NeededPackage } from '../../engine/plugin.ts'
import type { HttpConfig } from './options.ts'

/** The loaded peer dependencies. `cors` and `rateLimit` are present if the options turn these features on. */
export interface Peers {
  readonly fastify: typeof fastify
  readonly cors?: typeof cors
  readonly rateLimit?: typeof rateLimit
}

/**
 * The oldest supported fastify. From 5.5 on, its router accepts the options that this plugin uses. Later minor versions
 * are supported too, but no other major version.
 */
const FASTIFY = { major: 5, minor: 5 } as const

const FASTIFY_RANGE = `^${FASTIFY.major}.${FASTIFY.minor}.0`

/**
 * Declares which packages the plugin's options need, without loading them. The field `for` names the feature that needs
 * a package. Version 10 of the two `@fastify/` packages is the first that supports fastify 5.
 */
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

/**
 * Options that keep fastify from loading its schema compilers, which take longer to load than fastify itself. The
 * compilers are not needed, because this plugin validates requests with its own code.
 */
export const WITHOUT_COMPILERS = {
  schemaController: { compilersFactory: { buildValidator: noCompiler, buildSerializer: noCompiler } },
}

async function loadFastify(): Promise<typeof fastify> {
  // `user` names what needs the package, for the error message.
  const user = 'plugin "http"'
  try {
    const fastifyModule = await import('fastify')
    checkFastify(user, fastifyModule.fastify(WITHOUT_COMPILERS).version)
    return fastifyModule.fastify
  } catch (error) {
    throw missingPackage(error, user, `fastify@${FASTIFY.major}`)
  }
}

async function loadCors(): Promise<typeof cors> {
  const user = 'plugins.http.corsOrigins'
  try {
    const { default: plugin } = await import('@fastify/cors')
    checkFastifyRange(user, '@fastify/cors', plugin)
    return plugin
  } catch (error) {
    throw missingPackage(error, user, '@fastify/cors')
  }
}

async function loadRateLimit(): Promise<typeof rateLimit> {
  const user = 'plugins.http.rateLimit'
  try {
    const { default: plugin } = await import('@fastify/rate-limit')
    checkFastifyRange(user, '@fastify/rate-limit', plugin)
    return plugin
  } catch (error) {
    throw missingPackage(error, user, '@fastify/rate-limit')
  }
}

/**
 * Checks the version of the installed fastify.
 *
 * @throws `PLUGIN_FAILED` - the plugin `http` does not support this version.
 */
export function checkFastify(user: string, version: string): void {
  const [major, minor = 0] = version.split('.').map(Number)
  if (major === FASTIFY.major && minor >= FASTIFY.minor) return
  throw incompatible(
    `${user} needs fastify ${FASTIFY_RANGE}, and ${version} is installed`,
    `fastify@${FASTIFY.major}`,
  )
}

/**
 * Throws if a plugin of fastify was made for another major version of fastify. Such a plugin declares the versions that
 * it supports, such as `5.x`, under the symbol `plugin-meta`. If there is no declaration, or it has another form, such
 * as `>=4`, the plugin is accepted.
 */
function checkFastifyRange(user: string, name: string, plugin: object): void {
  const about = (plugin as Record<symbol, { readonly fastify?: string } | undefined>)[
    Symbol.for('plugin-meta')
  ]
  const range = about?.fastify
  const major = /^[~^]?(\d+)/.exec(range ?? '')?.[1]
  if (major === undefined || Number(major) === FASTIFY.major) return
  const mismatch = `the one that is installed is for fastify ${range}`
  throw incompatible(
    `${user} needs an ${name} for fastify ${FASTIFY.major}, and ${mismatch}`,
    `${name}@latest`,
  )
}

const incompatible = (reason: string, install: string): ConcordError =>
  new ConcordError('PLUGIN_FAILED', `${reason}: npm install ${install}`)
