/** A project for a program of the manual, which uses the built package and the packages of this repository. */
import assert from 'node:assert/strict'
import { mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'

export const root = fileURLToPath(new URL('../../..', import.meta.url))

export type Edit = readonly [file: string, from: string, to: string]

export function editFiles(dir: string, edits: readonly Edit[]): void {
  for (const [file, from, to] of edits) {
    const text = readFileSync(join(dir, file), 'utf8')
    assert.ok(text.includes(from), `${file} lacks ${from}`)
    writeFileSync(join(dir, file), text.replace(from, to))
  }
}

/** Makes `dir` a project of ES modules, with `concord-kv` and these packages or scopes. */
export function linkPackages(dir: string, names: readonly string[]): void {
  writeFileSync(join(dir, 'package.json'), JSON.stringify({ private: true, type: 'module' }))
  mkdirSync(join(dir, 'node_modules'))
  symlinkSync(root, join(dir, 'node_modules/concord-kv'))
  for (const name of names) symlinkSync(join(root, 'node_modules', name), join(dir, 'node_modules', name))
}
