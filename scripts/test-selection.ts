/** Which tests a change calls for, and whether they need a build. All paths are from the root, with `/`. */
import { existsSync, globSync, readFileSync, statSync } from 'node:fs'
import { join, posix, sep } from 'node:path'
import { testProcesses } from './test-files.ts'

const CONTRACT = 'test/system/contract/'
const DOCS = 'test/system/docs/'

/** The tests of what the folder of the same name below `test/` does not cover. The first prefix that matches applies. */
export const TESTED_ELSEWHERE: Readonly<Record<string, readonly string[]>> = {
  'core/node/': ['test/core/node/', 'test/core/raft-node/'],
  'core/raft-node/': ['test/core/node/', 'test/core/raft-node/'],
  'core/hooks/': ['test/core/host/'],
  'core/plugin.ts': ['test/core/host/'],
  'core/': ['test/core/store/', CONTRACT],
  'plugins/': ['test/core/host/'],
  'runtime/protocol/': ['test/runtime/client/', 'test/runtime/server/', 'test/golden/'],
  'runtime/': ['test/core/store/', CONTRACT],
  'concord.config.ts': ['test/runtime/config/'],
  'config.schema.json': ['test/runtime/config/'],
  'docs/deploy/': ['test/system/deploy/'],
  'docs/': [DOCS],
  'scripts/': [DOCS],
}

const RELATIVE_PATH = /['"](\.{1,2}\/[^'"\n]*\.[cm]?[jt]s)['"]/g
const USES_DIST = /\bdist\/(?:core|plugins|runtime)\/|\bfrom 'concord-kv['/]/

const glob = (root: string, pattern: string): string[] =>
  globSync(pattern, { cwd: root }).map((file) => file.replaceAll(sep, '/'))

/** The text of `files`, and of all files that they name by a relative path, as far as `isFollowed` allows. */
function withImports(
  root: string,
  files: readonly string[],
  isFollowed: (file: string) => boolean,
): Map<string, string> {
  const texts = new Map<string, string>()
  const found = new Set(files)
  for (const file of found) {
    if (!existsSync(join(root, file))) continue
    const text = readFileSync(join(root, file), 'utf8')
    texts.set(file, text)
    for (const [, path] of text.matchAll(RELATIVE_PATH)) {
      const imported = posix.join(posix.dirname(file), path!)
      if (isFollowed(imported)) found.add(imported)
    }
  }
  return texts
}

const isTestCode = (file: string): boolean => file.startsWith('test/')

/** The test files and folders (ending in `/`) to run after these files were changed or deleted. */
export function testsFor(root: string, changed: readonly string[]): string[] {
  const filesOf = (selection: 'quick' | 'slow'): string[] =>
    testProcesses(root, selection).flatMap(({ files }) => files)
  const quick = filesOf('quick')
  const runnable = new Set([...quick, ...filesOf('slow')])
  const hasTests = (folder: string): boolean => quick.some((file) => file.startsWith(folder))
  let importsOf: (readonly [string, Map<string, string>])[] | undefined

  function ofTestCode(file: string): readonly string[] {
    if (file.endsWith('.test.ts')) return runnable.has(file) ? [file] : []
    importsOf ??= quick.map((test) => [test, withImports(root, [test], isTestCode)])
    const users = importsOf.filter(([, imports]) => imports.has(file)).map(([test]) => test)
    if (users.length > 0) return users
    // Data, or a program that a test starts.
    for (let folder = posix.dirname(file); folder !== 'test'; folder = posix.dirname(folder)) {
      if (hasTests(`${folder}/`)) return [`${folder}/`]
    }
    return []
  }

  function ofFile(file: string): readonly string[] {
    if (isTestCode(file)) return ofTestCode(file)
    const folder = `${file.split('/').slice(0, 2).join('/')}/`
    if (hasTests(`test/${folder}`)) return TESTED_ELSEWHERE[folder] ?? [`test/${folder}`]
    const listed = Object.entries(TESTED_ELSEWHERE).find(([prefix]) => file.startsWith(prefix))
    return listed?.[1] ?? (file.endsWith('.md') ? [DOCS] : [])
  }

  const names = [...new Set(changed.flatMap(ofFile))].sort()
  const folders = names.filter((name) => name.endsWith('/'))
  const isInFolder = (name: string): boolean =>
    !name.endsWith('.slow.test.ts') && folders.some((folder) => name !== folder && name.startsWith(folder))
  return names.filter((name) => !isInFolder(name))
}

/** Why dist/ must be built before these test files run; undefined if it need not be. */
export function reasonToBuild(root: string, tests: readonly string[]): string | undefined {
  const built = statSync(join(root, 'dist/runtime/index.js'), { throwIfNoEntry: false })
  if (built === undefined) return 'dist/ is missing'
  const isNewer = (file: string): boolean => statSync(join(root, file)).mtimeMs > built.mtimeMs
  // Every test takes the validators of the config from dist/ (test-loader.ts).
  const schema = ['runtime/config/schema.ts', 'runtime/config/validate/dialect.ts']
  if ([...withImports(root, schema, (file) => !file.endsWith('/options.ts')).keys()].some(isNewer))
    return "the config's schema has changed"
  const user = [...withImports(root, tests, isTestCode)].find(([, text]) => USES_DIST.test(text))
  if (user === undefined || !glob(root, '{core,plugins,runtime}/**/*.*').some(isNewer)) return undefined
  return `${user[0]} uses dist/`
}
