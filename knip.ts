import { globSync, readFileSync } from 'node:fs'
import type { KnipConfig } from 'knip'

/** Commands, types, peers of NestJS, and packages that only the manual imports or that are loaded by a computed name. */
const NEVER_IMPORTED =
  /^(?:@arethetypeswrong\/cli|publint|knip|oxlint.*|@types\/.*|@opentelemetry\/exporter-.*|@nestjs\/platform-express|@apollo\/.*|@graphql-yoga\/.*|bullmq|cache-manager|graphql|graphql-yoga|reflect-metadata|rxjs)$/

/**
 * Knip reads only the repository's manifest, so it is told to ignore the packages of the other ones. If it then asks to
 * remove one from `ignoreDependencies`, no file imports that package any more: remove it from its set.
 */
const ofSets = globSync('scripts/packages/*/package.json')
  .flatMap((file) => Object.keys(JSON.parse(readFileSync(file, 'utf8')).devDependencies))
  .filter((name) => !NEVER_IMPORTED.test(name))

export default {
  entry: [
    'runtime/cli/commands/dev-node.ts',
    'runtime/cli/child/windows-guard.ts',
    'plugins/audit-log/writer/writer-thread.ts',
    'plugins/console/app/main.tsx',
    'runtime/thread/worker.ts',
    'scripts/*.ts',
    // Tests start many of these files by their paths, and golden workloads are run by hand on earlier builds.
    'test/**/*.ts',
    'docs/examples/nestjs/src/*.ts',
    'concord.config.ts',
  ],
  project: ['{core,engine,plugins,runtime,bench,test,scripts}/**/*.{ts,tsx}'],
  ignore: ['test/**/fixtures/**'],
  ignoreBinaries: [
    'bindfs',
    'chromium-headless-shell',
    'fusermount',
    'gcc',
    'ip',
    'knip',
    'mount',
    'nginx',
    'oxfmt',
    'oxlint',
    'prometheus',
    'promtool',
    'script',
    'umount',
    'unshare',
  ],
  ignoreDependencies: ['swagger-ui-dist', ...ofSets],
  // A plugin: configs load its default export, and tests its named one.
  ignoreIssues: { 'test/golden/tickets.ts': ['duplicates'] },
  ignoreExportsUsedInFile: true,
  treatConfigHintsAsErrors: true,
} satisfies KnipConfig
