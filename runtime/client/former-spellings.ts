/**
 * Users write out "all keys", as in the grant `read:*` or in `{ all: true }`. A node of an earlier version knows only
 * the empty prefix for that. A client translates its calls for such a node, so that one program or script works while
 * a cluster is upgraded. COMPAT(wire, 17513048)
 */
import type { CommandCall } from '../../engine/plugin.ts'
import type { NodeHello } from '../protocol/messages.ts'

type Input = Readonly<Record<string, unknown>>
type CommandInput = Pick<CommandCall, 'arguments' | 'options'>

const OPERATIONS_WITH_GRANTS = ['tokens.create', 'tokens.grant', 'roles.create']
const COMMANDS_WITH_GRANTS = ['token create', 'token grant', 'role create']

/** Only newer nodes say which fields of their operations are strict. */
const isFormer = ({ operations }: NodeHello): boolean =>
  Object.values(operations)[0]?.strictFields === undefined

/** Returns the input of an operation as the node understands it. */
export function inputFor(hello: NodeHello, operation: string, input: Input): Input {
  if (operation === 'limits.resetPrefix' && isFormer(hello)) {
    const { all, ...rest } = input
    return all === true && !('prefix' in rest) ? { ...rest, prefix: '' } : input
  }
  const { grants } = input
  if (!Array.isArray(grants) || !OPERATIONS_WITH_GRANTS.includes(operation) || !isFormer(hello)) return input
  return {
    ...input,
    grants: grants.map((grant) => (grant?.prefix === '*' ? { ...grant, prefix: '' } : grant)),
  }
}

/** Returns the arguments and flags of a command as the node understands them. */
export function commandFor(hello: NodeHello, name: string, input: CommandInput): CommandInput {
  if (!isFormer(hello)) return input
  const { arguments: typed, options } = input
  if (name === 'limit reset-prefix' && options['all'] === true && typed['prefix'] === undefined)
    return { ...input, arguments: { prefix: '' } }
  if (!COMMANDS_WITH_GRANTS.includes(name)) return input
  const { grants } = typed
  const { grant } = options
  if (Array.isArray(grants)) return { ...input, arguments: { ...typed, grants: grants.map(withoutStars) } }
  return typeof grant === 'string' ? { ...input, options: { ...options, grant: withoutStars(grant) } } : input
}

/** Turns `read:* write:a/` into `read: write:a/`. */
const withoutStars = (grants: string): string => grants.replaceAll(/(?<=(?:^|\s)[a-z,]+:)\*(?=\s|$)/g, '')
