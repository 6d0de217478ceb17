/** A project directory for one test. */
import { mkdirSync, mkdtempSync, realpathSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import type { TestContext } from 'node:test'
import type { ConcordError, ErrorCode } from '../../../core/errors.ts'
import { type ResolvedConfig, textOfRefusal } from '../../../runtime/config/index.ts'
import { atEnd } from '../../support/node.ts'
import { fails } from '../../support/outcome.ts'

export type Files = Readonly<Record<string, string>>

/** Writes the files into a fresh directory; a package.json of type module unless they bring one. */
export function project(t: TestContext, files: Files): string {
  const dir = realpathSync(mkdtempSync(join(tmpdir(), 'concord-config-')))
  // Remove the directory after the nodes in it have ended, because a running node can create it again.
  atEnd(t, async () => rmSync(dir, { recursive: true, force: true }))
  put(dir, { 'package.json': '{ "name": "app", "type": "module" }', ...files })
  return dir
}

export function put(dir: string, files: Files): void {
  for (const [name, text] of Object.entries(files)) {
    mkdirSync(dirname(join(dir, name)), { recursive: true })
    writeFileSync(join(dir, name), text)
  }
}

/** The ConcordError of this code that the promise rejects with. */
export const failure = (code: ErrorCode, promise: Promise<unknown>): Promise<ConcordError> =>
  fails(promise, code)

/** The mistakes for which a node with this config would not start. */
export const refusalsOf = ({ refusals }: ResolvedConfig): string[] => refusals.map(textOfRefusal)

/** The lines about single problems, without the file. */
export const lines = (error: ConcordError): string[] =>
  (error.details!['problems'] as { path: string; message: string }[]).map(({ path, message }) =>
    path === '' ? message : `${path}: ${message}`,
  )
