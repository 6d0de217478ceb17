/**
 * Metrics for Prometheus: on their own port, at `/metrics` of the HTTP API, and as text for applications that already
 * serve metrics. docs/metrics.md lists all names.
 */
import { answer, ConcordError, definePlugin, type Context } from '../../engine/plugin.ts'
import { Exporter } from './exporter.ts'
import { NAMES, options, type Names, type PrometheusConfig, wrongNames } from './options.ts'
import { CONTENT_TYPES, formatFor } from './page.ts'
import { MetricsServer } from './server.ts'

/** The service behind `db.plugin('prometheus')`. */
export interface PrometheusService {
  /**
   * The URL of the metrics, such as `http://127.0.0.1:9568/metrics`. It is undefined if the config has `listen: false`.
   */
  readonly url: string | undefined
  /**
   * Returns the metrics in the Prometheus text format 0.0.4, so that you can append them to your application's own
   * metrics. If your application already exports `process_*` and `nodejs_*`, set `plugins.prometheus.process` to false,
   * so that they do not appear twice.
   *
   * `names` chooses how the metrics are named:
   *
   * - `'current'`: Concord's own names.
   * - `'seed'`: the names used by the Elixir library that Concord descends from, for dashboards built for that library.
   * - `'both'`: both sets of names.
   *
   * @throws `NOT_READY` - the node is not ready yet.
   * @throws `INVALID_ARGUMENT` - `names` is not `current`, `seed` or `both`.
   */
  text(options?: { readonly names?: Names | undefined }): Promise<string>
}

/** The plugin. `plugins.prometheus` turns it on by its name; applications need not import it. */
export const prometheus = definePlugin({
  name: 'prometheus',
  version: '1.0.0',
  apiVersion: 1,
  options,
  after: ['event-stream'],
  setup(ctx: Context, config: PrometheusConfig): PrometheusService {
    const exporter = new Exporter(ctx, config)
    const page = async (names: Names | undefined, accept: string | undefined) => {
      const format = formatFor(accept)
      return { type: CONTENT_TYPES[format], body: await exporter.write(names, format) }
    }
    const server = new MetricsServer(config, page)
    let url: string | undefined
    ctx.routes.add({
      method: 'GET',
      path: '/metrics',
      atRoot: true,
      tag: 'Health',
      permission: 'public',
      summary: 'Metrics for Prometheus',
      description:
        'Returns the metrics in the Prometheus text format 0.0.4, or in the OpenMetrics format if the `Accept` header lists it.',
      query: {
        type: 'object',
        additionalProperties: false,
        properties: {
          names: { enum: NAMES, description: 'Which metric names to use. Default: those in the config.' },
        },
      },
      responses: { 200: { description: 'The metrics.', raw: 'text/plain', schema: { type: 'string' } } },
      examples: [{ summary: 'Current names', query: { names: 'current' } }],
      handle: async ({ query, headers }) => {
        const { accept } = headers
        const names = query['names'] as Names | undefined
        const raw = await page(names, Array.isArray(accept) ? accept.join() : accept)
        return answer({ headers: { 'cache-control': 'no-store' }, raw })
      },
    })
    ctx.onReady(async () => {
      await exporter.start()
      if (config.names === 'both') {
        ctx.log.info(
          'metrics are also exported under the names of the original Elixir library; plugins.prometheus.names: "current" omits them',
        )
      }
      if (!config.listen) return
      url = await server.listen()
      ctx.log.info({ url }, 'metrics')
    })
    ctx.onClose(async () => {
      exporter.stop()
      await server.close()
    })
    return Object.freeze<PrometheusService>({
      get url() {
        return url
      },
      text: async ({ names } = {}) => {
        if (names === undefined || NAMES.includes(names)) return exporter.write(names)
        throw new ConcordError('INVALID_ARGUMENT', wrongNames(names))
      },
    })
  },
})

declare module '../../engine/plugin.ts' {
  interface PluginRegistry {
    prometheus: typeof prometheus
  }
}
