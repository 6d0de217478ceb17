/** The files of docs/deploy, as Docker, Kubernetes, systemd and cron read them. */
import { readFileSync } from 'node:fs'
import { fileURLToPath } from 'node:url'
import { defaultLoaders } from 'cosmiconfig'

export const folder = fileURLToPath(new URL('../../../docs/deploy/', import.meta.url))

export const read = (name: string): string => readFileSync(`${folder}${name}`, 'utf8')

/** All documents of a YAML file. */
export const documents = <T>(name: string): T[] =>
  read(name)
    .split(/^---$/m)
    .map((text) => merged(defaultLoaders['.yaml'](name, text)) as T)

/** Resolves `<<`: own members override the merged ones. */
function merged(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(merged)
  if (typeof value !== 'object' || value === null) return value
  const { '<<': below, ...own } = value as Record<string, unknown>
  const members = Object.entries({ ...(below as object | undefined), ...own })
  return Object.fromEntries(members.map(([name, member]) => [name, merged(member)]))
}

/** `NAME=value`, a line each. */
export const assignments = (lines: string): Record<string, string> =>
  Object.fromEntries([...lines.matchAll(/^([A-Z_]+)=(.*)$/gm)].map(([, name, value]) => [name!, value!]))

/** An instruction of the Dockerfile, with its continued lines; the last one counts. */
export function instruction(name: string): string {
  const text = read('Dockerfile')
    .replaceAll(/^#.*\n/gm, '')
    .replaceAll(/\\\n\s*/g, '')
  return [...text.matchAll(new RegExp(`^${name} (.*)$`, 'gm'))].at(-1)![1]!
}

/** The values of a setting in the unit of systemd. */
export const settings = (name: string): string[] =>
  [...read('concord.service').matchAll(new RegExp(`^${name}=(.*)$`, 'gm'))].map(([, value]) => value!)
