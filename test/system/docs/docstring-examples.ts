/** Finds the `@example`s in the docstrings of the store's methods, so that a test can compile them. */
import { globSync, readFileSync } from 'node:fs'
import { fileURLToPath } from 'node:url'

const root = fileURLToPath(new URL('../../../', import.meta.url))

/** Each example as a module. One that opens no store gets a `db`. */
export function examplesOfDocstrings(): { file: string; text: string }[] {
  return globSync(['{core,engine,plugins}/**/*.ts', 'runtime/index.ts'], { cwd: root }).flatMap((source) => {
    const unstarred = readFileSync(root + source, 'utf8').replaceAll(/^ *\* ?/gm, '')
    return [...unstarred.matchAll(/^@example\n```ts\n([^]*?)^```$/gm)].map(([, code = ''], at) => ({
      file: `docstrings/${source.replaceAll(/\W/g, '-')}-${at + 1}.ts`,
      text: code.includes('const db =')
        ? code
        : `${code}export declare const db: import('concord-kv').Store\n`,
    }))
  })
}
