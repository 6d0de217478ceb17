/** The files of docs/examples/autopilot, and the environment that they give to an instance. */
import { join } from 'node:path'
import { documents, folder } from './files.ts'

export const EXAMPLE = join(folder, '../examples/autopilot')

const SECRETS = { CONCORD_CLUSTER_SECRET: 'f3'.repeat(32), SESSION_SECRET: 'a1'.repeat(32) }

interface Variable {
  readonly name: string
  readonly value?: string
  readonly valueFrom?: { readonly fieldRef: { readonly fieldPath: string } }
}

interface Container {
  readonly env: readonly Variable[]
  readonly lifecycle: { readonly preStop: { readonly exec: { readonly command: readonly string[] } } }
}

interface Deployment {
  readonly spec: {
    readonly selector: { readonly matchLabels: object }
    readonly strategy: { readonly rollingUpdate: { readonly maxUnavailable: number } }
    readonly template: {
      readonly spec: {
        readonly containers: readonly [Container]
        readonly terminationGracePeriodSeconds: number
      }
    }
  }
}

interface PeerService {
  readonly metadata: { readonly name: string }
  readonly spec: {
    readonly selector: object
    readonly ports: readonly [{ readonly port: number }]
    readonly publishNotReadyAddresses?: boolean
  }
}

interface ComposeApp {
  readonly environment: Readonly<Record<string, string>>
  readonly stop_grace_period: string
  readonly volumes: readonly string[]
}

export const deployment = () =>
  documents<unknown>('../examples/autopilot/kubernetes.yaml') as [Deployment, PeerService]

export const composeApp = (): ComposeApp =>
  documents<{ services: { app: ComposeApp } }>('../examples/autopilot/compose.yaml')[0]!.services.app

/** Of a pod in the namespace `shop`, without a label for its zone. */
export function podEnvironment(): Record<string, string> {
  const env: Record<string, string> = { ...SECRETS }
  for (const { name, value, valueFrom } of deployment()[0].spec.template.spec.containers[0].env) {
    const found: string = value ?? (valueFrom!.fieldRef.fieldPath === 'metadata.namespace' ? 'shop' : '')
    env[name] = found.replaceAll(/\$\((\w+)\)/g, (_all, other: string) => env[other]!)
  }
  return env
}

export const composeEnvironment = (): Record<string, string> => ({ ...composeApp().environment, ...SECRETS })
