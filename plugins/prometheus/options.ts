/** Options in the config under `plugins.prometheus`. */
import { optionsSchema } from '../../engine/plugin.ts'
import type { WithDefaults } from '../with-defaults.ts'

/**
 * Says under which names the Prometheus metrics are exported. `current` uses Concord's own names, `seed` uses the names
 * of the Elixir library that Concord descends from, and `both` exports both sets.
 */
export type Names = 'both' | 'current' | 'seed'

export const NAMES = ['both', 'current', 'seed'] as const satisfies readonly Names[]

/** The error text for an unknown set of names. */
export const wrongNames = (input: unknown): string =>
  `names: found ${JSON.stringify(input)}, expected one of ${NAMES.join(', ')}`

export interface PrometheusOptions {
  /** The TCP port on which `/metrics` is served. With 0, any free port is chosen. Default 9568. */
  readonly port?: number | undefined
  /** Address to listen on. Default 127.0.0.1. */
  readonly host?: string | undefined
  /**
   * If false, the plugin opens no port of its own. You can still read the metrics through the HTTP API, or with
   * `db.plugin('prometheus').text()`. Default true.
   */
  readonly listen?: boolean | undefined
  /**
   * Decides under which names the metrics are exported. `current` uses Concord's own names, `seed` uses the names of
   * the Elixir library that Concord descends from, and `both` exports both sets. Default `both`.
   */
  readonly names?: Names | undefined
  /**
   * If true, the metrics include `process_*` and `nodejs_*`. Set it to false if you combine Concord's metrics with your
   * application's, so that these do not appear twice. Default true.
   */
  readonly process?: boolean | undefined
}

export type PrometheusConfig = WithDefaults<PrometheusOptions>

export const options = optionsSchema<PrometheusOptions, PrometheusConfig>({
  title: 'PrometheusOptions',
  type: 'object',
  description: 'Metrics for Prometheus.',
  additionalProperties: false,
  properties: {
    port: {
      type: 'integer',
      description: 'The TCP port on which `/metrics` is served. With 0, any free port is chosen.',
      minimum: 0,
      maximum: 65_535,
      default: 9568,
      'x-env': 'CONCORD_PROMETHEUS_LISTEN_PORT',
    },
    host: {
      type: 'string',
      description: 'Address to listen on.',
      minLength: 1,
      default: '127.0.0.1',
      'x-env': 'CONCORD_PROMETHEUS_HOST',
    },
    listen: {
      type: 'boolean',
      description:
        "If false, the plugin opens no port of its own. You can still read the metrics through the HTTP API, or with `db.plugin('prometheus').text()`.",
      default: true,
      'x-env': 'CONCORD_PROMETHEUS_LISTEN',
    },
    names: {
      enum: NAMES,
      description:
        "Decides under which names the metrics are exported. `current` uses Concord's own names, `seed` uses the names of the Elixir library that Concord descends from, and `both` exports both sets.",
      default: 'both',
      'x-env': 'CONCORD_PROMETHEUS_NAMES',
    },
    process: {
      type: 'boolean',
      description:
        "If true, the metrics include `process_*` and `nodejs_*`. Set it to false if you combine Concord's metrics with your application's, so that these do not appear twice.",
      default: true,
      'x-env': 'CONCORD_PROMETHEUS_PROCESS',
    },
  },
})
