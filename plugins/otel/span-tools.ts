/** What the spans of calls (tracer.ts) and the spans of HTTP requests (requests.ts) are both made with. */
import type { Conventions } from './conventions.ts'
import type { Api } from './packages.ts'
import type { SpanSource } from './provider.ts'
import type { TraceSelection } from './selection.ts'

export interface SpanTools {
  readonly api: Api
  readonly tracer: SpanSource
  readonly conventions: Conventions
  readonly node: { readonly name: string }
  readonly selection: Pick<TraceSelection, 'shouldRecord'>
}
