/** Finds code that no test needs: makes seeded random conditions of a folder false, one at a time, and runs the folder's tests. */
import { execFileSync, spawnSync } from 'node:child_process'
import { globSync, mkdirSync, readFileSync, readdirSync, writeFileSync } from 'node:fs'
import { join, posix, sep } from 'node:path'
import { type Expression, Visitor, parseSync } from 'oxc-parser'
import { Stream } from '../../../../runtime/testing/prng.ts'
import { testProcesses } from '../../../../scripts/test-files.ts'
import { reasonToBuild, testSelector } from '../../../../scripts/test-selection.ts'
import { inCopy, root } from './hunt.ts'

interface Condition {
  readonly file: string
  readonly line: number
  readonly text: string
  /** The source of the file, with `false` in place of the condition. */
  readonly mutated: string
}

export interface RandomOptions {
  readonly seed: number
  readonly count: number
  /** The ids of the mutants to run, such as `R7`. Undefined: all. */
  readonly only: readonly string[] | undefined
  /** Test files. Undefined: the quick and slow ones that a change of the folder selects. */
  readonly tests: readonly string[] | undefined
}

/** The condition of each `if`. Each side of an `||` counts as one. */
export function conditionsIn(file: string, source: string): Condition[] {
  const found: Condition[] = []
  const add = (test: Expression): void => {
    if (test.type === 'LogicalExpression' && test.operator === '||')
      return [test.left, test.right].forEach(add)
    const before = source.slice(0, test.start)
    const text = source.slice(test.start, test.end).replaceAll(/\s+/g, ' ')
    found.push({
      file,
      line: before.split('\n').length,
      text,
      mutated: `${before}false${source.slice(test.end)}`,
    })
  }
  new Visitor({ IfStatement: ({ test }) => add(test) }).visit(parseSync(file, source).program)
  return found
}

/** Each condition has a rank that depends only on itself and the seed, so an edit leaves most of the sample as it was. */
export function sampleOf(conditions: readonly Condition[], seed: number, count: number): Condition[] {
  const rankOf = ({ file, text }: Condition): number => new Stream(seed, `${file} ${text}`).uint32()
  return conditions.toSorted((a, b) => rankOf(a) - rankOf(b)).slice(0, count)
}

/** Prints a verdict for each mutant, and returns the number of survivors. */
export function huntRandom(folder: string, { seed, count, only, tests }: RandomOptions): number {
  const files = globSync(posix.join(folder, '**/*.ts'), { cwd: root })
    .map((file) => file.replaceAll(sep, '/'))
    .sort()
  const all = files.flatMap((file) => conditionsIn(file, readFileSync(join(root, file), 'utf8')))
  if (all.length === 0)
    throw new Error(`--random: found no condition in ${folder}, expected a folder of the source`)
  const copied = readdirSync(root).filter((name) => !/^(?:\.git|node_modules|data|dist.*)$/.test(name))
  return inCopy(copied, (directory) => {
    const timed = (tests ?? testsOf(files))
      .map((file) => timeTest(directory, file))
      .sort((a, b) => a.ms - b.ms)
    let [ran, survivors] = [0, 0]
    for (const [at, { file, line, text, mutated }] of sampleOf(all, seed, count).entries()) {
      const id = `R${at + 1}`
      if (only?.includes(id) === false) continue
      const original = readFileSync(join(directory, file))
      writeFileSync(join(directory, file), mutated)
      // A test that hangs has caught the mutant, too.
      const catcher = timed.find((test) => !passes(directory, test.file, 30_000 + 4 * test.ms))
      writeFileSync(join(directory, file), original)
      ran++
      if (catcher === undefined) survivors++
      console.log(
        `${id}   ${file}:${line}  ${text}\n      ${catcher ? `caught by ${catcher.file}` : 'LIVES'}`,
      )
    }
    console.log(`${ran - survivors} of ${ran} caught; the folder has ${all.length} conditions`)
    return survivors
  })
}

function testsOf(sources: readonly string[]): string[] {
  const selected = new Set(sources.flatMap(testSelector(root).own))
  const runnable = testProcesses(root, 'quick', 'static', 'slow').flatMap(({ files }) => files)
  return runnable.filter((file) => selected.has(file))
}

function timeTest(directory: string, file: string): { readonly file: string; readonly ms: number } {
  buildFor(directory, file)
  const startedMs = performance.now()
  if (!passes(directory, file)) throw new Error(`${file} fails without a mutant`)
  return { file, ms: Math.ceil(performance.now() - startedMs) }
}

function buildFor(directory: string, file: string): void {
  if (reasonToBuild(directory, [file]) !== undefined)
    execFileSync(process.execPath, ['scripts/build.ts'], { cwd: directory })
}

function passes(directory: string, file: string, timeout?: number): boolean {
  buildFor(directory, file)
  // What a failed test leaves behind is removed with the copy.
  const temporary = join(directory, 't')
  mkdirSync(temporary, { recursive: true })
  const env = { ...process.env, TMPDIR: temporary, NODE_COMPILE_CACHE: join(temporary, 'compiled') }
  const args = ['scripts/test.ts', '--quiet', '--test-force-exit', file]
  return spawnSync(process.execPath, args, { cwd: directory, env, stdio: 'ignore', timeout }).status === 0
}
