/** A receiver of OTLP, over HTTP and gRPC, on its own sockets; it decodes what an exporter has sent. */
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import type { TestContext } from 'node:test'
import { fileURLToPath } from 'node:url'
import { gunzipSync } from 'node:zlib'
import { Server, ServerCredentials, loadPackageDefinition } from '@grpc/grpc-js'
import { type MethodDefinition, loadSync } from '@grpc/proto-loader'
import { until } from '../../support/until.ts'

export interface ReceivedSpan {
  readonly name: string
  readonly traceId: string
  readonly spanId: string
  /** Empty for a root span. */
  readonly parentId: string
  /** 1 internal, 2 server. */
  readonly kind: number
  readonly startMs: number
  readonly endMs: number
  readonly attributes: Readonly<Record<string, unknown>>
  readonly links: readonly { readonly traceId: string; readonly spanId: string }[]
  readonly status: number
}

export interface ReceivedMetric {
  /** `service.name` of the process. */
  readonly service: unknown
  readonly name: string
  readonly unit: string
  readonly bounds: readonly number[]
  readonly count: number
}

export interface Receiver {
  /** The value of `plugins.otel.endpoint`. */
  readonly http: string
  readonly grpc: string
  readonly spans: ReceivedSpan[]
  readonly metrics: ReceivedMetric[]
  /** The headers of the latest export. */
  readonly headers: Record<string, unknown>
  /** All bytes received by HTTP, and all messages received by gRPC as text. */
  readonly raw: string[]
  /** Resolves with the first span of this name. */
  span(name: string, where?: (span: ReceivedSpan) => boolean): Promise<ReceivedSpan>
}

const OPTIONS = { longs: Number, defaults: true, oneofs: true } as const
const load = (file: string) => loadSync(fileURLToPath(new URL(file, import.meta.url)), OPTIONS)
const traces = load('traces.proto')
const metrics = load('metrics.proto')
const exportOf = (found: typeof traces, service: string): MethodDefinition<object, object> =>
  (found[service] as { Export: MethodDefinition<object, object> }).Export
const TRACES = exportOf(traces, 'opentelemetry.proto.collector.trace.v1.TraceService')
const METRICS = exportOf(metrics, 'opentelemetry.proto.collector.metrics.v1.MetricsService')

// oxlint-disable-next-line typescript/no-explicit-any
type Message = any

const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString('hex')
const attributesOf = (list: Message[]): Record<string, unknown> =>
  Object.fromEntries(list.map(({ key, value }) => [key, value[value.value]]))

const spanOf = (span: Message): ReceivedSpan => ({
  name: span.name,
  traceId: hex(span.traceId),
  spanId: hex(span.spanId),
  parentId: hex(span.parentSpanId),
  kind: span.kind,
  startMs: span.startTimeUnixNano / 1e6,
  endMs: span.endTimeUnixNano / 1e6,
  attributes: attributesOf(span.attributes),
  links: span.links.map((link: Message) => ({ traceId: hex(link.traceId), spanId: hex(link.spanId) })),
  status: span.status?.code ?? 0,
})

export async function receiver(t: TestContext): Promise<Receiver> {
  const received = {
    spans: [] as ReceivedSpan[],
    metrics: [] as ReceivedMetric[],
    headers: {},
    raw: [] as string[],
  }
  const take = (message: Message): void => {
    for (const { scopeSpans } of message.resourceSpans ?? []) {
      for (const { spans } of scopeSpans) received.spans.push(...spans.map(spanOf))
    }
    for (const { resource, scopeMetrics } of message.resourceMetrics ?? []) {
      const service = attributesOf(resource.attributes)['service.name']
      for (const { metrics: all } of scopeMetrics)
        for (const each of all) received.metrics.push(metricOf(each, service))
    }
  }
  const server = createServer((request, response) => {
    const chunks: Buffer[] = []
    request.on('data', (chunk: Buffer) => chunks.push(chunk))
    request.on('end', () => {
      const body = Buffer.concat(chunks)
      const bytes = request.headers['content-encoding'] === 'gzip' ? gunzipSync(body) : body
      received.raw.push(bytes.toString('latin1'))
      received.headers = request.headers
      take((request.url === '/v1/metrics' ? METRICS : TRACES).requestDeserialize(bytes))
      response.writeHead(200, { 'content-type': 'application/x-protobuf' }).end()
    })
  })
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  const grpc = new Server()
  const serve = (definition: typeof traces, path: readonly string[]): void => {
    const found = path.reduce<Message>((at, word) => at[word], loadPackageDefinition(definition))
    grpc.addService(found.service, {
      Export: ({ request, metadata }: Message, done: (error: null, answer: object) => void) => {
        received.raw.push(JSON.stringify(request))
        received.headers = metadata.getMap()
        take(request)
        done(null, {})
      },
    })
  }
  serve(traces, 'opentelemetry proto collector trace v1 TraceService'.split(' '))
  serve(metrics, 'opentelemetry proto collector metrics v1 MetricsService'.split(' '))
  const port = await new Promise<number>((resolve, reject) => {
    grpc.bindAsync('127.0.0.1:0', ServerCredentials.createInsecure(), (error, bound) =>
      error === null ? resolve(bound) : reject(error),
    )
  })
  t.after(() => {
    server.close()
    server.closeAllConnections()
    grpc.forceShutdown()
  })
  return Object.assign(received, {
    http: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    grpc: `http://127.0.0.1:${port}`,
    async span(name: string, where: (span: ReceivedSpan) => boolean = () => true): Promise<ReceivedSpan> {
      const find = () => received.spans.find((span) => span.name === name && where(span))
      await until('the span is exported', async () => find() !== undefined)
      return find()!
    },
  })
}

function metricOf({ name, unit, histogram }: Message, service: unknown): ReceivedMetric {
  const points: Message[] = histogram?.dataPoints ?? []
  const count = points.reduce((sum: number, point) => sum + point.count, 0)
  return { service, name, unit, bounds: points[0]?.explicitBounds ?? [], count }
}
