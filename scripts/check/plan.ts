// Decides which steps a change calls for. The plan also records what is left out and why, so that the summary can say so.

import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { type Selection, testProcesses } from '../test-files.ts'
import { isProductCode, reasonToBuild, testSelector } from '../test-selection.ts'
import { missingPrograms } from './programs.ts'

/** How much the contributor wants to have checked. */
export interface Scope {
  /**
   * - `quick`: only the quick and static tests that the change selects.
   * - `default`: also all other static tests, and each slow test file that was itself changed.
   * - `slow`: also all other tests that the change selects. Only this depth can need a system program.
   */
  readonly depth: 'quick' | 'default' | 'slow'
  /** Leaves out the checks of format, types, lint rules and unused code. */
  readonly isTestsOnly: boolean
}

export interface Step {
  readonly name: string
  /** The arguments of `node`. */
  readonly args: readonly string[]
  /** What to do if the step fails, where its output does not say. */
  readonly advice?: string | undefined
}

export interface Plan {
  /** Installs the development packages. Every other step needs them. */
  readonly install: Step
  /** Undefined if dist/ is new enough. */
  readonly build: Step | undefined
  readonly codeChecks: readonly Step[]
  readonly tests: readonly Step[]
  /** What the change calls for, but cannot be checked here. With any such gap the check does not pass. */
  readonly gaps: readonly string[]
  /** What is left out on purpose, each with its reason. */
  readonly leftOut: readonly string[]
}

/** These look at the whole repository, because a changed signature can break a type or a lint rule in an unchanged file. */
const CODE_CHECKS: readonly Step[] = [
  { name: 'format', args: ['--run', 'format', '--', '--check'], advice: 'run "npm run format"' },
  { name: 'types', args: ['--run', 'typecheck'] },
  { name: 'lint', args: ['--run', 'lint'] },
  { name: 'unused code (knip)', args: ['--run', 'knip'] },
]

/** In the order in which they run. */
const KINDS_OF_TESTS: readonly { readonly kind: Selection; readonly name: string }[] = [
  { kind: 'quick', name: 'quick tests' },
  { kind: 'static', name: 'architecture, manual and generated files' },
  { kind: 'slow', name: 'slow tests' },
  { kind: 'tools', name: 'tests with system programs' },
  { kind: 'package', name: 'tests of the package' },
]

/** None of `CODE_CHECKS` reads these files. */
const PAGE_OR_PICTURE = /\.(?:md|png|svg|txt)$/
/** Code that needs a test. The settings at the top level, such as knip.ts, are checked by the steps that read them. */
const SOURCE = /^(?:core|engine|plugins|runtime|scripts|bench|test)\/(?!.*\.md$)/

const MAX_NAMED_FOLDERS = 10

const SLOW_CHECK = '"npm run check -- --slow"'

const count = (files: readonly string[]): string => `${files.length} ${files.length === 1 ? 'file' : 'files'}`

/** Names folders such as `test/plugins/auth/`, or their parents if the list would be long. */
function foldersOf(tests: readonly string[]): string {
  const atDepth = (depth: number): string[] => [
    ...new Set(tests.map((test) => `${test.split('/').slice(0, -1).slice(0, depth).join('/')}/`)),
  ]
  return atDepth(atDepth(3).length <= MAX_NAMED_FOLDERS ? 3 : 2).join(', ')
}

/** The test files that the change selects, the own tests of each changed file, and what the tests do not cover. */
function selectionFor(
  root: string,
  changed: readonly string[],
): { selected: Set<string>; ownTests: Map<string, string[]>; gaps: string[]; leftOut: string[] } {
  const selector = testSelector(root)
  const files = changed.map((file) => ({ file, own: selector.own(file), ...selector.ofUsers(file) }))
  const selected = new Set(files.flatMap(({ own, toRun }) => [...own, ...toRun]))
  const gaps: string[] = []
  const leftOut: string[] = []
  const deleted: string[] = []
  for (const { file, own, left } of files) {
    const notSelected = left.filter((test) => !selected.has(test))
    if (notSelected.length > 0)
      leftOut.push(
        `users of ${file}: their tests in ${foldersOf(notSelected)} (${count(notSelected)}) are left to the gate`,
      )
    if (!existsSync(join(root, file))) {
      // The tests of a source show whether it is still needed, and the static checks find links to a lost page.
      // Nothing fails for the loss of a test, of its data, or of a program that only people start.
      const isChecked = isProductCode(file) ? own.length > 0 : file.endsWith('.md')
      if (!isChecked) deleted.push(file)
    } else if (own.length === 0 && SOURCE.test(file)) {
      gaps.push(
        `${file} selects no test, so it is not tested here. Write one, or name its tests in ` +
          'scripts/test-selection.ts. If only a stage of .ci/run or another command runs this file, run that.',
      )
    }
  }
  if (deleted.length > 0)
    leftOut.push(`deleted or renamed, and no test is sure to notice the loss: ${deleted.join(', ')}`)
  if (changed.some((file) => file.startsWith('bench/') && SOURCE.test(file)))
    leftOut.push(
      'the benchmarks: the tests load much of their code without running it, so try "npm run bench"',
    )
  return { selected, ownTests: new Map(files.map(({ file, own }) => [file, own])), gaps, leftOut }
}

export function planFor(root: string, changed: readonly string[], { depth, isTestsOnly }: Scope): Plan {
  const { selected, ownTests, gaps, leftOut } = selectionFor(root, changed)

  function isWanted(test: string, kind: Selection): boolean {
    // Almost any file can make a generated file stale or break a link, so all static checks run for every change.
    if (kind === 'static') return depth !== 'quick' || selected.has(test)
    if (kind === 'quick' || depth === 'slow') return selected.has(test)
    return kind === 'slow' && depth === 'default' && changed.includes(test)
  }

  const tests: Step[] = []
  const toRun: string[] = []
  for (const { kind, name } of KINDS_OF_TESTS) {
    const all = testProcesses(root, kind).flatMap(({ files }) => files)
    const wanted = all.filter((file) => isWanted(file, kind))
    const deferred = all.filter((file) => selected.has(file) && !wanted.includes(file))
    if (deferred.length > 0)
      leftOut.push(
        `${name} of the change (${count(deferred)}): the gate runs them, and so does ${SLOW_CHECK}`,
      )
    const files = wanted.filter((file) => {
      const missing = kind === 'tools' ? missingPrograms(root, file) : []
      if (missing.length > 0) gaps.push(`${file} cannot run. Install ${missing.join(' and ')}.`)
      return missing.length === 0
    })
    if (files.length === 0) continue
    toRun.push(...files)
    const options = kind === 'quick' ? ['--quiet'] : ['--quiet', `--${kind}`]
    tests.push({ name: `${name} (${count(files)})`, args: ['scripts/test.ts', ...options, ...files] })
  }
  const untested = [...ownTests]
    .filter(([, own]) => own.length > 0 && !own.some((test) => toRun.includes(test)))
    .map(([file]) => file)
  // At the depth `slow`, only a missing program keeps a test from running, and that is a gap already.
  if (depth !== 'slow' && untested.length > 0)
    leftOut.push(`every test of ${untested.join(', ')}, because none is quick: try ${SLOW_CHECK}`)
  if (depth === 'quick') {
    leftOut.push('the static checks that the change does not select: "npm run check" runs them')
    if (tests.length === 0) gaps.push(`The change selects no quick test. Run ${SLOW_CHECK}.`)
  }

  const hasCode = changed.some((file) => !PAGE_OR_PICTURE.test(file))
  const codeChecks = hasCode && !isTestsOnly ? CODE_CHECKS : []
  if (codeChecks.length === 0)
    leftOut.push(
      `format, types, lint and knip: ${hasCode ? '"npm run check" runs them' : 'no code has changed'}`,
    )

  // The compiler and the linter read every source, so they need all sets of packages.
  const runsAnyIn = (...folders: string[]): boolean =>
    codeChecks.length > 0 || toRun.some((file) => folders.some((folder) => file.startsWith(folder)))
  const sets = [
    'test',
    ...(runsAnyIn('test/system/tools/', 'test/system/packaging/') ? ['tools'] : []),
    ...(runsAnyIn('test/bench/') ? ['bench'] : []),
    ...(codeChecks.length > 0 ? ['lint'] : []),
  ]
  const needsBuild = depth !== 'quick' || reasonToBuild(root, toRun) !== undefined
  return {
    install: { name: 'development packages', args: ['scripts/packages.ts', ...sets] },
    build: needsBuild ? { name: 'build', args: ['scripts/build.ts'] } : undefined,
    codeChecks,
    tests,
    gaps,
    leftOut,
  }
}
