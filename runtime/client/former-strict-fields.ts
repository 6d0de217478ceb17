/**
 * A node of an earlier version does not say which input fields are strict, and takes undefined for "left out". With
 * this list, a client refuses such a call of a built-in operation all the same. COMPAT(wire, 17513048)
 */
import { checkHasValue } from '../../core/base/arguments.ts'

const AUDIT_FILTER = ['operation', 'from', 'to', 'user', 'result', 'key']

export const FORMER_STRICT_FIELDS: Readonly<Record<string, readonly string[]>> = {
  'audit.export': AUDIT_FILTER,
  'audit.query': AUDIT_FILTER,
  'audit.verify': ['head'],
  'backup.cleanup': ['keepCount', 'keepDays', 'cluster'],
  'caches.keys': ['prefix'],
  'caches.set': ['ticket'],
  canI: ['key'],
  'limits.list': ['prefix'],
  'limits.resetPrefix': ['prefix'],
  'locks.list': ['prefix', 'name'],
  'locks.release': ['fencingToken'],
  revert: ['ifRevision'],
  'schedules.list': ['prefix'],
  watch: ['prefix', 'key', 'keys', 'glob', 'regex', 'types'],
}

export function checkFormerStrictFields(operation: string, argument: object): void {
  for (const field of FORMER_STRICT_FIELDS[operation] ?? []) {
    const allowEmpty = field === 'ticket' || (field === 'prefix' && operation !== 'limits.resetPrefix')
    checkHasValue(argument, field, { prefix: operation, allowEmpty })
  }
}
