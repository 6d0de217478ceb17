/** Builds a copy of docs/examples/nestjs. */
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { cpSync } from 'node:fs'
import { join } from 'node:path'
import { type Edit, editFiles, linkPackages, root } from './linked-project.ts'

export const example = join(root, 'docs/examples/nestjs')

/** Copies the example into `dir`, edits it, and compiles it with the sources that are already there. */
export function compileExample(dir: string, edits: readonly Edit[]): void {
  cpSync(example, dir, { recursive: true })
  editFiles(dir, edits)
  linkPackages(dir, ['@nestjs', '@types', 'keyv'])
  const tsc = join(root, 'node_modules/typescript/bin/tsc')
  const { status, stdout } = spawnSync(process.execPath, [tsc, '-p', dir], { encoding: 'utf8' })
  assert.equal(status, 0, stdout)
}
