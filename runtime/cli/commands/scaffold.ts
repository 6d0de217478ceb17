/**
 * The files of a new plugin, which `create` in plugin.ts writes to disk. They give a plugin's author a working
 * TypeScript package with passing tests, instead of an empty file.
 *
 * The example plugin uses the main parts of the plugin API. It hands out the numbers of named sequences, which shows
 * how to keep state on all nodes and how to add a method to the store. It also counts the changes of keys, which shows
 * hooks and metrics.
 *
 * Most of this file is template strings, into which the plugin's name is inserted. The comments inside these strings
 * are part of the generated files, and are meant for the plugin's author.
 */
import { VERSION } from '../../../engine/helpers/version.ts'
import { kebab } from '../../../engine/plugin-host/operations/input-fields.ts'
import { ownNames } from '../../../engine/calls/store/store-methods.ts'
import { builtins } from '../../../plugins/index.ts'

/** The spellings of a plugin's name that the templates need. The examples are for the name `rate-limit`. */
interface Names {
  /** The name as the user gave it: `rate-limit`. */
  readonly name: string
  /** The name as a key in an object literal, with quotes if it needs them: `'rate-limit'`. */
  readonly key: string
  /** The property of the store that holds the plugin's methods: `rateLimit`, as in `db.rateLimit.next()`. */
  readonly member: string
}

/** Returns the text of each file, by the file's path in the package. */
export function scaffold(name: string): Readonly<Record<string, string>> {
  const names = { name, key: name.includes('-') ? `'${name}'` : name, member: memberOf(name) }
  return {
    'package.json': json(manifest(names)),
    'tsconfig.json': TSCONFIG,
    'tsconfig.build.json': TSCONFIG_BUILD,
    'src/index.ts': code(names),
    'test/index.test.ts': test(names),
    'README.md': readme(names),
    '.gitignore': 'node_modules/\ndist/\n*.tgz\n',
  }
}

/**
 * Returns the property of the store for the plugin's methods, which is normally the name in camel case. If the store
 * itself or a built-in plugin already uses that property, `Plugin` is appended, as for the name `put-many`.
 */
function memberOf(name: string): string {
  const camel = name.replace(/-(.)/g, (_, letter: string) => letter.toUpperCase())
  const ofBuiltins = Object.values(builtins).flatMap(({ operations = {}, methods }) =>
    Object.keys(operations).concat(methods?.names ?? []),
  )
  const isTaken = ownNames.has(camel) || ofBuiltins.some((taken) => taken.split('.')[0] === camel)
  return isTaken ? `${camel}Plugin` : camel
}

const json = (content: object): string => `${JSON.stringify(content, undefined, 2)}\n`

/** Returns the content of package.json. */
function manifest({ name, member }: Names): object {
  return {
    name: `concord-plugin-${name}`,
    version: '0.1.0',
    description: `A plugin of Concord: ${name}.`,
    keywords: ['concord-plugin'],
    license: 'MIT',
    type: 'module',
    // Node.js uses `main` to resolve the path of a directory, and `exports` to resolve the name of a package. So a
    // config that names the plugin's directory runs the source and needs no build, while an installed package runs from
    // dist/.
    main: './src/index.ts',
    exports: {
      '.': { types: './dist/index.d.ts', default: './dist/index.js' },
      './package.json': './package.json',
    },
    files: ['dist', 'src'],
    // Lists the plugin's methods. If one is called while the plugin is off, the error can then name the plugin.
    concord: { plugin: name, operations: { [`${member}.next`]: 'promise' } },
    scripts: {
      build: 'tsc -p tsconfig.build.json',
      typecheck: 'tsc',
      test: 'node --test',
      prepack: 'npm run build',
    },
    peerDependencies: { 'concord-kv': `^${VERSION}` },
    // npm would fetch a required peer from the registry, where anyone could publish a package under our name.
    peerDependenciesMeta: { 'concord-kv': { optional: true } },
    devDependencies: { '@types/node': '^26.0.0', typescript: '^7.0.0' },
  }
}

const TSCONFIG = `{
  "compilerOptions": {
    "target": "es2025",
    "module": "nodenext",
    "types": ["node"],
    "strict": true,
    "erasableSyntaxOnly": true,
    "verbatimModuleSyntax": true,
    "rewriteRelativeImportExtensions": true,
    "skipLibCheck": true,
    "noEmit": true
  },
  "include": ["src", "test"]
}
`

const TSCONFIG_BUILD = `{
  "extends": "./tsconfig.json",
  "compilerOptions": { "noEmit": false, "declaration": true, "rootDir": "src", "outDir": "dist" },
  "include": ["src"]
}
`

/** Returns the source code of the plugin itself. */
function code({ name, key, member }: Names): string {
  // A method also becomes a subcommand (a "verb"), whose name is derived from the method's: `rateLimit.next` becomes
  // `rate-limit next`. If the derived name would not begin with the plugin's name, set the name explicitly.
  const verb = kebab(member) === name ? '' : `\n      verb: { name: '${name} next' },`
  return `import { definePlugin, invalidArgument, type MethodsOf, optionsSchema } from 'concord-kv/plugin'

interface Command {
  readonly sequence: string
}

const plugin = definePlugin({
  name: '${name}',
  version: '0.1.0',
  apiVersion: 1,

  options: optionsSchema({
    type: 'object',
    additionalProperties: false,
    properties: {
      prefix: { type: 'string', default: '', description: 'Changes of keys that start with this are counted.' },
      first: { type: 'integer', default: 1, description: 'The first number of a sequence.' },
    },
  }),

  // The slice is replicated state: every node runs \`apply\` for every command, in the order of the log.
  // It may depend only on its arguments, so it gets options as \`meta.settings\`.
  slice: {
    version: 1,
    settings: ({ first }) => ({ first }),
    apply(space, command: Command, meta) {
      // An unknown command needs a result, too.
      if (typeof command?.sequence !== 'string' || !/^[\\w-]{1,64}$/.test(command.sequence)) return undefined
      const next = space.get<number>(command.sequence) ?? meta.settings.first
      space.put(command.sequence, next + 1)
      return next
    },
  },

  setup(ctx, { prefix }) {
    // A metric, for Prometheus and OpenTelemetry.
    const counter = ctx.metrics.counter({ name: 'changes', help: 'Changes of keys below the prefix.' })

    // A hook: this one observes every committed change, on every node.
    let changes = 0
    ctx.hooks.applied.tap((batch) => {
      if (batch.replay) return
      const count = batch.changes.filter(({ key }) => key.startsWith(prefix)).length
      changes += count
      counter.add(count)
    })

    // The service: \`db.plugin('${name}')\`, and \`call.service\` in operations.
    return { changes: () => changes }
  },

  // An operation is a method of the store, an HTTP route and a verb: \`concord ${name} next orders\`.
  operations: (operation) => ({
    '${member}.next': operation({
      summary: 'Take the next number of a sequence',
      input: { sequence: { type: 'string', description: 'the name of the sequence' } },
      access: ({ sequence }) => [{ permission: 'write', key: \`${name}/\${sequence}\` }],
      effect: 'write',${verb}
      // Every key that a call reads or writes. Calls on the same key take effect in the order in which they were made.
      touches: ({ sequence }) => [{ space: '${name}', key: sequence }],
      // Sends concurrent calls in one batch. Remove it if \`run\` reads first, or writes after an \`await\`.
      order: 'pipelined',
      async run(call, { sequence }) {
        const next = await call.propose({ sequence })
        if (next !== undefined) return next
        throw invalidArgument('sequence', sequence, '1 to 64 letters, digits, dashes or underscores')
      },
    }),
  }),

  // A verb that is no method of the store: \`concord ${name} changes\`.
  commands: [
    {
      name: '${name} changes',
      summary: 'How many changes this node has seen since it started.',
      run: ({ service }) => ({ changes: service.changes() }),
    },
  ],
})

export default plugin

declare module 'concord-kv/plugin' {
  interface PluginRegistry {
    ${key}: typeof plugin
  }
  interface StoreOperations {
    ${member}: MethodsOf<typeof plugin>['${member}']
  }
}
`
}

function test({ name, key, member }: Names): string {
  return `import assert from 'node:assert/strict'
import { test } from 'node:test'
import { pluginConformance, testCluster } from 'concord-kv/testing'
import plugin from '../src/index.ts'

test('keeps the contract of plugins', async () => {
  const findings = await pluginConformance(plugin, {
    options: { prefix: 'a/' },
    async exercise(service, db) {
      await db.put('a/1', 'counted')
      await db.put('b/1', 'not counted')
      assert.equal(service.changes(), 1)
      assert.equal(await db.${member}.next({ sequence: 'orders' }), 1)
    },
  })
  assert.deepEqual(findings, [])
})

test('three nodes share a sequence, and each counts the changes', async (t) => {
  const config = { use: [plugin], plugins: { ${key}: { first: 100 } } }
  const cluster = await testCluster({ nodes: 3, config })
  t.after(() => cluster.close())

  const numbers = await Promise.all(cluster.nodes.map(({ db }) => db.${member}.next({ sequence: 'orders' })))
  assert.deepEqual(numbers.sort((a, b) => a - b), [100, 101, 102])

  await cluster.node('n1').db.put('key', 'value')
  const metric = 'concord_${name.replaceAll('-', '_')}_changes_total'
  await cluster.until(() => cluster.nodes.every((node) => node.metric(metric) === 1))
})
`
}

function readme({ name, key, member }: Names): string {
  const pkg = `concord-plugin-${name}`
  return `# ${pkg}

A plugin of Concord. In a \`concord.config.ts\` beside this directory, it runs from its source:

\`\`\`ts
import { defineConfig } from 'concord-kv'
import type {} from './${pkg}/src/index.ts' // the types of its options and methods

export default defineConfig({
  use: ['./${pkg}'],
  plugins: { ${key}: { prefix: 'orders/' } },
})
\`\`\`

Once the package is installed, write \`'${pkg}'\` in place of both paths.

| option | default | |
|---|---|---|
| \`prefix\` | \`""\` | Changes of keys that start with this are counted. |
| \`first\` | \`1\` | The first number of a sequence. |

\`await db.${member}.next({ sequence: 'orders' })\` and \`npx --no-install concord-kv ${name} next orders\` take the next number of a sequence.

The plugin has replicated state: turn it on on every member, and run \`npx --no-install concord-kv plugin retire ${name}\` before you turn it off.
Once it has run on data that you keep, increase \`slice.version\` when you change its commands or settings. List new operations in
\`concord.operations\` of \`package.json\`, so that calls name the plugin while it is off.

## Development

| command | |
|---|---|
| \`npm install\` | installs the compiler. Outside an application that has \`concord-kv\`, also install Concord's tarball with \`--save-dev\`. Inside one, a second copy would hide the plugin's types from the application |
| \`npm test\` | runs the tests, from the source |
| \`npm run typecheck\` | checks the types of the source and the tests |
| \`npm pack\` | builds \`dist/\`, and writes the tarball for \`npm install\` |
`
}
