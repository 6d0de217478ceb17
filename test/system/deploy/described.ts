/** The nodes that the files describe: their environment and command, word for word. */
import assert from 'node:assert/strict'
import { assignments, documents, instruction, read, settings } from './files.ts'

export interface Described {
  readonly name: string
  readonly command: readonly string[]
  readonly env: Readonly<Record<string, string>>
}

/** What the person who deploys has to choose. */
export const SECRETS: Readonly<Record<string, string>> = {
  CONCORD_CLUSTER_SECRET: 'f3'.repeat(32),
  CONCORD_BOOTSTRAP_TOKEN: `sk_concord_${'a1'.repeat(32)}`,
}

/** Without the search path, which is the container's. */
function image(): Pick<Described, 'command' | 'env'> {
  const { PATH: _, ...env } = assignments(instruction('ENV').replaceAll(' ', '\n'))
  const words = ['ENTRYPOINT', 'CMD'].flatMap((name) => JSON.parse(instruction(name)) as string[])
  return { command: words, env }
}

export interface Service {
  readonly environment?: Readonly<Record<string, string>>
  readonly healthcheck?: { readonly test: readonly string[] }
  readonly ports: readonly string[]
  readonly volumes: readonly string[]
  readonly stop_grace_period?: string
}

interface Compose {
  readonly services: Readonly<Record<string, Service>>
  readonly configs: { readonly prometheus: { readonly content: string } }
}

export const compose = (): Compose => documents<Compose>('compose.yaml')[0]!

export function composeNodes(): Described[] {
  const services = Object.entries(compose().services).filter(([name]) => name !== 'prometheus')
  return services.map(([name, { environment = {} }]) => {
    const env = Object.entries(environment).map(([variable, value]) => {
      const [, wanted] = /^\$\{(\w+):\?.+\}$/.exec(value) ?? []
      return [variable, wanted === undefined ? value : SECRETS[wanted]!]
    })
    return { name, command: image().command, env: { ...image().env, ...Object.fromEntries(env) } }
  })
}

interface Variable {
  readonly name: string
  readonly value?: string
  readonly valueFrom?: {
    readonly fieldRef?: { readonly fieldPath: string }
    readonly secretKeyRef?: { readonly name: string; readonly key: string }
  }
}

export interface Probe {
  readonly httpGet: { readonly path: string; readonly port: string }
}

export interface Container {
  readonly env: readonly Variable[]
  readonly ports: readonly { readonly name: string; readonly containerPort: number }[]
  readonly startupProbe: Probe
  readonly livenessProbe: Probe
  readonly readinessProbe: Probe
  readonly volumeMounts: readonly { readonly mountPath: string }[]
}

export interface Manifest {
  readonly kind: string
  readonly metadata: { readonly name: string }
  readonly spec: {
    readonly replicas: number
    readonly serviceName: string
    readonly template: {
      readonly spec: {
        readonly terminationGracePeriodSeconds: number
        readonly containers: readonly [Container]
      }
    }
  }
}

export const statefulSet = (): Manifest => documents<Manifest>('kubernetes.yaml')[0]!

export function kubernetesNodes(replicas?: number): Described[] {
  const { metadata, spec } = statefulSet()
  const [container] = spec.template.spec.containers
  // `kubectl create secret generic concord --from-literal=KEY=…`, at the head of the file
  const keys = new Set(
    [...read('kubernetes.yaml').matchAll(/--from-literal=([\w-]+)=/g)].map(([, key]) => key),
  )
  return Array.from({ length: replicas ?? spec.replicas }, (_, at) => {
    const name = `${metadata.name}-${at}`
    const fields: Readonly<Record<string, string>> = { 'metadata.name': name, 'metadata.namespace': 'shop' }
    const env: Record<string, string> = {}
    for (const { name: variable, value, valueFrom } of container.env) {
      const { fieldRef, secretKeyRef } = valueFrom ?? {}
      if (secretKeyRef !== undefined) assert.ok(keys.has(secretKeyRef.key), secretKeyRef.key)
      const found = fieldRef ? fields[fieldRef.fieldPath] : secretKeyRef ? SECRETS[variable] : value
      env[variable] = found!.replaceAll(/\$\((\w+)\)/g, (_all, other: string) => env[other]!)
    }
    return { name, command: image().command, env: { ...image().env, ...env } }
  })
}

export function systemdNodes(): Described[] {
  const shared = { ...assignments(settings('Environment').join('\n')), ...assignments(read('concord.env')) }
  const names = shared['CONCORD_CLUSTER_MEMBERS']!.split(',').map((member) => member.split('=')[0]!)
  return names.map((name) => ({
    name,
    command: settings('ExecStart')[0]!.split(' '),
    env: { ...shared, ...SECRETS, CONCORD_NODE_ID: name },
  }))
}
