// The layers of the code. Every import in core/, plugins/ and runtime/ is checked against the table below,
// and so are the words that the pure layers must not contain. A failure names the file, the line and the
// rule.
//
// The simulator, `concord-kv/testing` and `concord dev` run the real core in a simulated environment. That
// works only as long as core/ reaches its environment through core/ports.ts alone.

import assert from 'node:assert/strict'
import { globSync, readFileSync } from 'node:fs'
import { isBuiltin, stripTypeScriptTypes } from 'node:module'
import { posix } from 'node:path'
import { describe, test } from 'node:test'
import { fileURLToPath } from 'node:url'

const root = fileURLToPath(new URL('..', import.meta.url))

interface Import {
  readonly line: number
  /** As written. */
  readonly specifier: string
  /** The file in this repository, or the specifier itself for a package or a builtin. */
  readonly target: string
  /** `import type` and `export type` only: `import { type A }` is still an import that runs. */
  readonly typeOnly: boolean
}

interface Floor {
  readonly name: string
  readonly holds: (file: string) => boolean
  /** True when the import is allowed. */
  readonly allows: (to: Import, file: string) => boolean
}

interface Ban {
  readonly name: string
  readonly holds: (file: string) => boolean
  readonly words: readonly RegExp[]
}

// ---------------------------------------------------------------------------------------------- the table

const under = (...folders: string[]) => {
  return (path: string) => folders.some((folder) => path.startsWith(`${folder}/`))
}
const oneOf =
  (...files: string[]) =>
  (path: string) =>
    files.includes(path)
const inCore = under('core')
const inPlugins = under('plugins')
const inRuntime = under('runtime')

const raft = under('core/raft')
const machine = under('core/machine')
const ports = (path: string) => path === 'core/ports.ts' || under('core/ports')(path)
const adapters = under('runtime/storage', 'runtime/transport', 'runtime/discovery')
const tools = under('runtime/cli', 'runtime/dev', 'runtime/testing')
const folderOf = (path: string) => path.split('/').slice(0, 2).join('/')

/**
 * Builtins that reach the environment: time, disk, network, other processes. (Of crypto only the words for
 * random numbers are banned, not hashes.)
 */
const world = new Set(
  `child_process cluster dgram dns dns/promises fs fs/promises http http2 https inspector net os
  perf_hooks process readline readline/promises repl timers timers/promises tls worker_threads`.split(/\s+/),
)
/** Those of them that reach other machines. */
const network = new Set(['dgram', 'dns', 'dns/promises', 'http', 'http2', 'https', 'net', 'tls'])
const peers = under('runtime/transport', 'runtime/discovery')
const isWorld = (target: string) =>
  target === 'nanoid' || (isBuiltin(target) && world.has(target.replace(/^node:/, '')))

const floors: readonly Floor[] = [
  {
    name: 'core/ imports neither runtime/ nor plugins/',
    holds: inCore,
    allows: ({ target }) => !inRuntime(target) && !inPlugins(target),
  },
  {
    name: 'plugins/ import of core only core/plugin.ts, nothing of runtime/, and of other plugins only types',
    holds: inPlugins,
    allows: ({ target, typeOnly }, file) => {
      if (inCore(target)) return target === 'core/plugin.ts'
      if (inRuntime(target)) return false
      return (
        !inPlugins(target) || folderOf(target) === folderOf(file) || typeOnly || file === 'plugins/index.ts'
      )
    },
  },
  {
    name: 'of runtime/ only the three entries, runtime/index.ts, runtime/testing/index.ts and runtime/cli/, import plugins/, and of it only plugins/index.ts',
    holds: inRuntime,
    allows: ({ target }, file) =>
      !inPlugins(target) ||
      (target === 'plugins/index.ts' &&
        (oneOf('runtime/index.ts', 'runtime/testing/index.ts')(file) || under('runtime/cli')(file))),
  },
  {
    name: 'core/raft/ imports only itself and core/base/assert.ts',
    holds: raft,
    allows: ({ target }) => raft(target) || target === 'core/base/assert.ts',
  },
  {
    name: 'core/machine/ imports only itself, core/base/, core/codec/, core/errors.ts, and types of core/raft/',
    holds: machine,
    allows: ({ target, typeOnly }) =>
      machine(target) ||
      under('core/base', 'core/codec')(target) ||
      target === 'core/errors.ts' ||
      (typeOnly && raft(target)),
  },
  {
    name: 'core/ports.ts and core/ports/ are types only',
    holds: ports,
    allows: ({ typeOnly }) => typeOnly,
  },
  {
    name: 'in core/ time, chance, disk and network come only through core/ports.ts',
    holds: inCore,
    allows: ({ target, typeOnly }) => typeOnly || !isWorld(target),
  },
  {
    name: 'runtime/storage/, runtime/transport/ and runtime/discovery/ import neither each other nor core/node/ nor core/machine/',
    holds: adapters,
    allows: ({ target, typeOnly }, file) =>
      !(adapters(target) && folderOf(target) !== folderOf(file)) &&
      !under('core/node', 'core/machine')(target) &&
      (typeOnly || !raft(target)),
  },
  {
    name: 'only runtime/open/, runtime/cli/, runtime/dev/ and runtime/testing/ put storage/, transport/ and discovery/ to use',
    holds: (file) => inRuntime(file) && !adapters(file) && !tools(file) && !under('runtime/open')(file),
    allows: ({ target }) => !adapters(target),
  },
  {
    name: 'runtime/client/ and runtime/server/ do not import each other, and runtime/protocol/ imports neither',
    holds: under('runtime/client', 'runtime/server', 'runtime/protocol'),
    allows: ({ target }, file) =>
      !under('runtime/client', 'runtime/server')(target) || folderOf(target) === folderOf(file),
  },
  {
    name: 'nothing else in runtime/ imports runtime/testing/, runtime/dev/, runtime/cli/ or the entry runtime/index.ts',
    holds: (file) => inRuntime(file) && !tools(file),
    allows: ({ target }) => !tools(target) && target !== 'runtime/index.ts',
  },
  {
    name:
      'only runtime/transport/, runtime/discovery/ and runtime/client/dial-http.ts reach other machines; runtime/client/, ' +
      'runtime/server/, runtime/local-socket.ts, runtime/connect.ts, runtime/dev/ and the lock of runtime/storage/ use sockets of this one',
    holds: (file) => inRuntime(file) && !peers(file),
    allows: ({ target, typeOnly }, file) =>
      typeOnly ||
      !network.has(target.replace(/^node:/, '')) ||
      (file === 'runtime/client/dial-http.ts' && (target === 'node:http' || target === 'node:https')) ||
      (target === 'node:net' &&
        (under('runtime/client', 'runtime/server', 'runtime/dev')(file) ||
          oneOf(
            'runtime/connect.ts',
            'runtime/local-socket.ts',
            'runtime/storage/file/lock/socket-lock.ts',
          )(file))),
  },
]

const clocks = [/\bDate\.now\b/, /\bnew\s+Date\s*(?:\(\s*\)|(?![\w(]))/, /(?<!new\s)(?<![\w.])\bDate\(\s*\)/]
const chance = [/\bMath\.random\b/, /\b(?:randomUUID|randomBytes|randomInt|getRandomValues)\b/]
const timers = [/(?<!\.)\b(?:setTimeout|setInterval|setImmediate)\b/, /\bprocess\.nextTick\b/]
/** Tests of applications replace it, too. A method of that name, or a constant that holds it, is no use of the global. */
const microtasks = [/(?<!\.)\bqueueMicrotask\b/]
/** Run by the command line, in a process of their own; and the audit log's writer, in a thread of its own. */
const alone = oneOf(
  'plugins/audit-log/cli/command-options.ts',
  'plugins/audit-log/cli/file-commands.ts',
  'plugins/audit-log/reader/follow.ts',
  'plugins/audit-log/writer/writer-handler.ts',
  'plugins/backup/cli/file-commands.ts',
)

const bans: readonly Ban[] = [
  {
    name: 'core/raft/ and core/machine/ are values: no clock, no chance, no timer, no process, no locale, no await',
    holds: (file) => raft(file) || machine(file),
    words: [
      ...clocks,
      ...chance,
      ...timers,
      /\bqueueMicrotask\b/,
      /\bperformance\.(?:now|timeOrigin)\b/,
      /(?<![\w.])process\s*[.[]/,
      /\b(?:toL|l)ocale\w*/,
      /\bIntl\b/,
      /(?<!\.)\b(?:await|async)\b/,
      /\bnew\s+Promise\b|\bPromise\.(?:resolve|reject|all|race|any|try)\b/,
    ],
  },
  {
    name: 'in core/ time, chance, disk and network come only through core/ports.ts',
    holds: (file) => inCore(file) && file !== 'core/base/deferred.ts',
    words: [...clocks, ...chance, ...timers, /\bperformance\.(?:now|timeOrigin)\b/],
  },
  {
    name: 'plugins/ take time from ctx.clock: fake timers in the tests of an application replace the global functions',
    holds: (file) => inPlugins(file) && !alone(file),
    words: [...clocks, ...timers, ...microtasks, /\bperformance\.now\b/],
  },
  {
    name: 'the buffers of Node.js are no instances of the global Uint8Array in jsdom, nor are its signals: ask node:util, or isBytes',
    holds: () => true,
    words: [/\binstanceof (?:Uint8Array|Buffer|AbortSignal)\b/],
  },
  {
    name: 'only core/base/deferred.ts takes queueMicrotask and process.nextTick, before an application can replace them',
    holds: (file) =>
      (inCore(file) || inRuntime(file)) &&
      file !== 'core/base/deferred.ts' &&
      !under('runtime/testing')(file),
    words: [...microtasks, /\bprocess\.nextTick\b/],
  },
  {
    name: 'only runtime/open/system-ports.ts reads the clock and the randomness of the system; the rest of runtime/ is given them',
    holds: (file) =>
      inRuntime(file) &&
      file !== 'runtime/open/system-ports.ts' &&
      !under('runtime/config', 'runtime/cli')(file),
    words: [
      /\bDate\.now\b/,
      /\bMath\.random\b/,
      /(?<!\.)\b(?:setTimeout|setImmediate)\b/,
      /\bperformance\.(?:now|timeOrigin)\b/,
    ],
  },
]

// --------------------------------------------------------------------------------------------- the reading

interface Text {
  /** The source with comments and the insides of strings blanked; offsets and lines are kept. */
  readonly code: string
  /** Strings by the offset of their opening quote. */
  readonly strings: ReadonlyMap<number, string>
  /** Comments by the offset at which they begin. */
  readonly comments: ReadonlyMap<number, string>
}

/** Enough of a scanner to tell code from comments, strings, templates and regular expressions. */
function blank(source: string): Text {
  const out = source.split('')
  const strings = new Map<number, string>()
  const comments = new Map<number, string>()
  const braces: number[] = [] // for each open `${`, the depth of braces inside it
  let at = 0
  const hide = (from: number, to: number) => {
    for (let i = from; i < to; i++) if (out[i] !== '\n') out[i] = ' '
  }
  const comment = (to: number) => {
    comments.set(at, source.slice(at, to))
    hide(at, to)
    at = to
  }
  const template = () => {
    const from = at
    while (at < source.length && source[at] !== '`') {
      if (source[at] === '\\') at++
      else if (source.startsWith('${', at)) {
        hide(from, at)
        at += 2
        braces.push(0)
        return
      }
      at++
    }
    hide(from, at)
    at++
  }
  while (at < source.length) {
    const char = source[at]!
    if (source.startsWith('//', at)) {
      const end = source.indexOf('\n', at)
      comment(end < 0 ? source.length : end)
    } else if (source.startsWith('/*', at)) {
      const end = source.indexOf('*/', at + 2)
      comment(end < 0 ? source.length : end + 2)
    } else if (char === '"' || char === "'") {
      const from = at++
      while (at < source.length && source[at] !== char && source[at] !== '\n')
        at += source[at] === '\\' ? 2 : 1
      strings.set(from, source.slice(from + 1, at))
      hide(from + 1, at)
      at++
    } else if (char === '`') {
      at++
      template()
    } else if (char === '/' && startsRegExp(out, at)) {
      const from = at++
      let inClass = false
      while (at < source.length && source[at] !== '\n' && (inClass || source[at] !== '/')) {
        if (source[at] === '\\') at++
        else if (source[at] === '[') inClass = true
        else if (source[at] === ']') inClass = false
        at++
      }
      hide(from + 1, at)
      at++
    } else if (char === '{' && braces.length > 0) {
      braces[braces.length - 1]!++
      at++
    } else if (char === '}' && braces.length > 0) {
      at++
      if (braces.at(-1) === 0) {
        braces.pop()
        template()
      } else braces[braces.length - 1]!--
    } else at++
  }
  return { code: out.join(''), strings, comments }
}

function startsRegExp(out: readonly string[], at: number): boolean {
  let i = at - 1
  while (i >= 0 && /\s/.test(out[i]!)) i--
  if (i < 0) return true
  if (/[\w$]/.test(out[i]!)) {
    let word = ''
    while (i >= 0 && /[\w$]/.test(out[i]!)) word = out[i--]! + word
    return /^(?:return|typeof|case|in|of|do|else|throw|void|delete|yield|await)$/.test(word)
  }
  return !/[)\]}'"`]/.test(out[i]!)
}

/** Every way TypeScript has to name another module; the string's own offset ends the match. */
const importForms: readonly { form: RegExp; typeOnly: boolean }[] = [
  { form: /\b(?:import|export)\s+type\b[^'";()]*?\bfrom\s*(?=['"])/g, typeOnly: true },
  { form: /\bimport\s+(?!type\s+[\w{*])[^'";()]*?\bfrom\s*(?=['"])/g, typeOnly: false },
  { form: /\bexport\s+(?:\*|\{)[^'";()]*?\bfrom\s*(?=['"])/g, typeOnly: false },
  { form: /\bimport\s*(?=['"])/g, typeOnly: false },
  { form: /(?<!\btypeof\s)\bimport\s*\(\s*(?=['"])/g, typeOnly: false },
  { form: /\btypeof\s+import\s*\(\s*(?=['"])/g, typeOnly: true },
  { form: /\brequire\s*\(\s*(?=['"])/g, typeOnly: false },
  { form: /\bdeclare\s+module\s+(?=['"])/g, typeOnly: true },
]

function importsOf(file: string, { code, strings }: Text): Import[] {
  const found: Import[] = []
  for (const { form, typeOnly } of importForms) {
    for (const match of code.matchAll(form)) {
      const at = match.index + match[0].length
      const specifier = strings.get(at)
      if (specifier === undefined) continue
      const target = specifier.startsWith('.') ? posix.join(posix.dirname(file), specifier) : specifier
      found.push({ line: lineOf(code, at), specifier, target, typeOnly })
    }
  }
  return found.sort((a, b) => a.line - b.line)
}

const lineOf = (text: string, at: number) => text.slice(0, at).split('\n').length

/** What is wrong with one file, a line each. */
function violations(file: string, source: string): string[] {
  const wrong: string[] = []
  const text = blank(source)
  for (const to of importsOf(file, text)) {
    for (const floor of floors) {
      if (floor.holds(file) && !floor.allows(to, file)) {
        const how = to.typeOnly ? 'imports the types of' : 'imports'
        wrong.push(`${file}:${to.line} ${how} '${to.specifier}', but ${floor.name}`)
      }
    }
  }
  for (const ban of bans) {
    if (!ban.holds(file)) continue
    text.code.split('\n').forEach((line, i) => {
      for (const word of ban.words) {
        const match = word.exec(line)
        if (match) wrong.push(`${file}:${i + 1} says \`${match[0]}\`, but ${ban.name}`)
      }
    })
  }
  for (const [, name] of text.code.matchAll(/\bnew (TextDecoder|TextEncoder)\b/g)) {
    if (new RegExp(`\\bimport\\s*\\{[^}]*\\b${name}\\b`).test(text.code)) continue
    wrong.push(`${file} takes ${name} from the globals, which jsdom has not: import it from node:util`)
  }
  return wrong
}

/** Files that comments name and that are not there: beside the file that names them, nor above it. */
function gone(file: string, source: string, all: ReadonlySet<string>): string[] {
  const isThere = (name: string) => {
    for (let folder = posix.dirname(file); ; folder = posix.dirname(folder)) {
      if (all.has(posix.join(folder, name))) return true
      if (folder === '.') return false
    }
  }
  return [...blank(source).comments].flatMap(([at, text]) =>
    [...text.matchAll(/[\w./-]*[\w-]\.ts\b/g)]
      // After a `*` it is the end of a pattern.
      .filter(({ 0: name, index }) => text[index - 1] !== '*' && !isThere(name))
      .map(({ 0: name, index }) => `${file}:${lineOf(source, at + index)} names ${name}, which is not there`),
  )
}

// ------------------------------------------------------------------------------------------------ the tests

const found = (pattern: string) => globSync(pattern, { cwd: root }).map((path) => path.replaceAll('\\', '/'))
const files = found('{core,plugins,runtime}/**/*.ts')

describe('architecture', () => {
  test('every import and every word follows the rules of its layer', () => {
    assert.ok(files.length > 0, 'no sources found')
    const wrong = files.flatMap((file) => violations(file, readFileSync(root + file, 'utf8')))
    assert.deepEqual(wrong, [], `\n${wrong.join('\n')}\n`)
  })

  test('every file that a comment names exists', () => {
    const named = [...files, ...found('{test,bench,scripts,docs/examples}/**/*.ts'), ...found('*.ts')]
    const all = new Set(named)
    const wrong = named.flatMap((file) => gone(file, readFileSync(root + file, 'utf8'), all))
    assert.deepEqual(wrong, [], `\n${wrong.join('\n')}\n`)
  })

  test('core/ports.ts and core/ports/ are types only', (t) => {
    t.mock.method(process, 'emitWarning', () => {}) // the function is experimental, and says so
    for (const file of files.filter(ports)) {
      const left = stripTypeScriptTypes(readFileSync(root + file, 'utf8'))
      const code = blank(left).code.replace(/\bexport\s*\{\s*\}/g, '')
      assert.equal(code.trim(), '', `something is left of ${file} when its types are stripped`)
    }
  })

  describe('the checks of this test', () => {
    const bad: readonly (readonly [file: string, source: string, expected: RegExp])[] = [
      [
        'core/raft/a.ts',
        `import { x } from '../node/driver.ts'`,
        /^core\/raft\/a\.ts:1 imports '\.\.\/node\/driver/,
      ],
      [
        'core/raft/a.ts',
        `\n\nimport type { X } from '../machine/x.ts'`,
        /^core\/raft\/a\.ts:3 imports the types of/,
      ],
      ['core/raft/a.ts', `import fs from 'node:fs'`, /core\/raft\/ imports only itself/],
      ['core/raft/a.ts', `const x = 1\nconst t = Date.now()`, /:2 says `Date\.now`/],
      ['core/raft/a.ts', `const t = new Date()`, /says `new Date\(\)`/],
      ['core/raft/a.ts', 'const t = `a ${Math.random()} b`', /says `Math\.random`/],
      ['core/machine/a.ts', `async function f() {}`, /says `async`/],
      ['core/machine/a.ts', `xs.sort((a, b) => a.localeCompare(b))`, /says `localeCompare`/],
      ['core/machine/a.ts', `if (process.env['X']) y()`, /says `process\.`/],
      ['core/machine/a.ts', `setTimeout(f, 1)`, /says `setTimeout`/],
      ['core/machine/a.ts', `import { step } from '../raft/raft.ts'`, /core\/machine\/ imports only itself/],
      ['core/machine/a.ts', `import { type Entry } from '../raft/types.ts'`, /core\/machine\/ imports only/],
      ['core/node/a.ts', `export * from '../../runtime/storage/memory.ts'`, /core\/ imports neither/],
      [
        'core/node/a.ts',
        `const m = await import('../../runtime/transport/tcp.ts')`,
        /core\/ imports neither/,
      ],
      ['core/host/a.ts', `import type { A } from '../../plugins/auth/index.ts'`, /core\/ imports neither/],
      ['core/node/a.ts', `import { readFile } from 'node:fs/promises'`, /only through core\/ports\.ts/],
      ['core/node/a.ts', `import { nanoid } from 'nanoid'`, /only through core\/ports\.ts/],
      ['core/api/store.ts', `const t = performance.now()`, /says `performance\.now`/],
      ['core/hooks/hooks.ts', `setImmediate(() => {})`, /says `setImmediate`/],
      ['runtime/client/a.ts', `setTimeout(f, 1)`, /only runtime\/open\/system-ports\.ts reads/],
      ['runtime/open/open.ts', `const t = performance.now()`, /only runtime\/open\/system-ports\.ts reads/],
      ['runtime/storage/a.ts', `import { x } from '../transport/tcp.ts'`, /import neither each other/],
      [
        'runtime/storage/a.ts',
        `import type { M } from '../../core/machine/m.ts'`,
        /import neither each other/,
      ],
      ['runtime/config/a.ts', `import { file } from '../storage/memory.ts'`, /put storage/],
      ['runtime/config/a.ts', `import '../../plugins/http/index.ts'`, /only the three entries/],
      ['runtime/cli/a.ts', `import { x } from '../../plugins/http/index.ts'`, /only the three entries/],
      ['runtime/open/open.ts', `import { t } from '../testing/index.ts'`, /nothing else in runtime/],
      ['runtime/open/open.ts', `import { t } from '../dev/links.ts'`, /nothing else in runtime/],
      ['runtime/dev/a.ts', `setTimeout(f, 1)`, /only runtime\/open\/system-ports\.ts reads/],
      ['runtime/storage/file/a.ts', `import { connect } from 'node:net'`, /reach other machines/],
      ['runtime/open/open.ts', `import { lookup } from 'node:dns'`, /reach other machines/],
      ['runtime/client/a.ts', `import tls from 'node:tls'`, /reach other machines/],
      ['runtime/transport/a.ts', `setTimeout(f, 1)`, /only runtime\/open\/system-ports\.ts reads/],
      ['runtime/transport/a.ts', `process.nextTick(f)`, /only core\/base\/deferred\.ts takes/],
      ['runtime/config/a.ts', `new TextDecoder().decode(bytes)`, /import it from node:util/],
      ['plugins/http/a.ts', `if (body instanceof Uint8Array) f()`, /no instances of the global Uint8Array/],
      ['core/store/a.ts', `queueMicrotask(f)`, /only core\/base\/deferred\.ts takes/],
      ['plugins/http/a.ts', `setImmediate(f)`, /take time from ctx\.clock/],
      ['plugins/http/a.ts', `const nowMs = Date.now()`, /take time from ctx\.clock/],
      ['core/ports.ts', `import { x } from './raft/types.ts'`, /types only/],
      ['core/ports/a.ts', `import { x } from '../raft/types.ts'`, /types only/],
      ['plugins/http/a.ts', `import { open } from '../../runtime/open/open.ts'`, /nothing of runtime/],
      [
        'plugins/http/a.ts',
        `import { Admission } from '../../core/store/admission.ts'`,
        /plugins\/ import of core only/,
      ],
      ['plugins/http/a.ts', `import { x } from '../auth/index.ts'`, /of other plugins only types/],
    ]
    for (const [file, source, expected] of bad) {
      test(`${file} ${source.trim()}`, () => {
        const wrong = violations(file, source)
        assert.ok(
          wrong.some((line) => expected.test(line)),
          `expected ${expected}, found ${JSON.stringify(wrong)}`,
        )
      })
    }

    test('a comment that names a file of another folder', () => {
      const all = new Set(['core/a.ts', 'core/b.ts', 'core/raft/c.ts'])
      const source = `/**\n * See b.ts, and c.ts.\n */\nconst x = 'd.ts' // raft/c.ts, core/a.ts`
      assert.deepEqual(gone('core/a.ts', source, all), ['core/a.ts:2 names c.ts, which is not there'])
    })

    const good: readonly (readonly [file: string, source: string])[] = [
      [
        'core/raft/a.ts',
        `// Date.now() is forbidden\nimport { x } from './log.ts'\nimport { assert } from '../base/assert.ts'`,
      ],
      ['core/raft/a.ts', `throw new Error('setTimeout, or import x from "../node/a.ts"')`],
      ['core/raft/a.ts', `const at = new Date(entry.wallTime)\nconst r = /[/'"]Math.random()/.test(x)`],
      ['core/raft/a.ts', 'const s = `Date.now() ${a ? `${b}` : { c: 1 }.c} Date.now()`'],
      [
        'core/machine/a.ts',
        `import type { Entry } from '../raft/types.ts'\nimport { decode } from '../codec/index.ts'`,
      ],
      ['core/node/a.ts', `import type { Clock } from '../ports.ts'\nimport { step } from '../raft/raft.ts'`],
      ['core/node/a.ts', `clock.setTimeout(f)\nimport { channel } from 'node:diagnostics_channel'`],
      [
        'runtime/storage/a.ts',
        `import type { Entry } from '../../core/raft/types.ts'\nimport { open } from 'node:fs/promises'`,
      ],
      ['runtime/transport/a.ts', `import { connect } from 'node:net'\natEndOfTick(() => flush())`],
      ['runtime/open/open.ts', `import { FileStorage } from '../storage/file/storage.ts'`],
      ['runtime/config/a.ts', `import { TextDecoder } from 'node:util'\nnew TextDecoder().decode(bytes)`],
      ['runtime/index.ts', `export { builtins } from '../plugins/index.ts'`],
      [
        'plugins/http/a.ts',
        `import type { Auth } from '../auth/index.ts'\nimport { definePlugin } from '../../core/plugin.ts'`,
      ],
      ['plugins/index.ts', `export const table = { http: () => import('./http/index.ts') }`],
    ]
    for (const [file, source] of good) {
      test(`accept ${file} ${source.split('\n')[0]}`, () => {
        assert.deepEqual(violations(file, source), [])
      })
    }
  })
})
