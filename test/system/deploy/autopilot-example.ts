/** The files of docs/examples/autopilot, and the environment that they give to an instance. */
import { join } from 'node:path'
import { documents, folder } from './files.ts'

export const EXAMPLE = join(folder, '../examples/autopilot')

const SECRETS = { CONCORD_CLUSTER_SECRET: 'f3'.repeat(32), SESSION_SECRET: 'a1'.repeat(32) }

export const deployment = () => documents<any>('../examples/autopilot/kubernetes.yaml')

export const composeApp = () => documents<any>('../examples/autopilot/compose.yaml')[0].services.app

/** Of a pod in the namespace `shop`, without a label for its zone. */
export function podEnvironment(): Record<string, string> {
  const env: Record<string, string> = { ...SECRETS }
  for (const { name, value, valueFrom } of deployment()[0].spec.template.spec.containers[0].env) {
    const found: string = value ?? (valueFrom.fieldRef.fieldPath === 'metadata.namespace' ? 'shop' : '')
    env[name] = found.replaceAll(/\$\((\w+)\)/g, (_all, other: string) => env[other]!)
  }
  return env
}

export const composeEnvironment = (): Record<string, string> => ({ ...composeApp().environment, ...SECRETS })
