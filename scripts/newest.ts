/** What `npm run test:newest` installs, and which tests it runs. */

/**
 * Packages of which we admit every later major version: neither `peerDependencies`, a check in the source nor the manual
 * sets a limit. All others stay within the range of their manifest, and so do aliases such as `keyv-5`.
 */
const ANY_MAJOR: readonly RegExp[] = [
  /^(?:@types\/node|typescript)$/,
  // Optional peers.
  /^@fastify\/(?:cors|rate-limit)$/,
  /^@opentelemetry\/(?!api$)/,
  /^@grpc\/grpc-js$/,
  // The guides.
  /^@(?:apollo|graphql-yoga|nestjs)\//,
  /^(?:cache-manager|express|graphql-yoga)$/,
]

/** The range that admits the newest version of a package whose manifest has `range`. */
export const admittedRange = (name: string, range: string): string =>
  ANY_MAJOR.some((pattern) => pattern.test(name)) ? range.replace(/^[~^]?(?=\d)/, '>=') : range

/** The starts of the paths of the test files. */
export const NEWEST_TESTS: readonly string[] = [
  // Adapters.
  'test/runtime/adapters/',
  'test/golden/heartbeats.',
  'test/plugins/cache/ordinary-input.',
  'test/plugins/cache/outages.',
  'test/system/tools/better-auth.',
  // Recipes.
  'test/system/deploy/drain.',
  'test/system/docs/pages.',
  'test/system/tools/frameworks.',
  'test/system/tools/nestjs.',
  'test/system/tools/pm2.',
  'test/system/tools/postgres/bullmq.',
  // Optional peers.
  'test/plugins/backup/s3-',
  'test/plugins/http/',
  'test/plugins/otel/',
  'test/plugins/query/',
  'test/system/tools/postgres/contract.',
  'test/system/tools/postgres/credentials.',
  'test/system/tools/postgres/failover.',
  'test/system/tools/postgres/instrumentation.',
  'test/system/tools/swagger-ui.',
  // Next.js, bundlers, compilers and package managers.
  'test/system/packaging/',
]
