/** One of core's own facts: a key in a space of their own. facts.ts lists the facts. */
import { type Encoded, encodedOf, type Stored } from '../codec/index.ts'
import { find, insert, remove, replace } from './keyspace/keyspace.ts'
import type { Machine } from './machine.ts'

export const setFact = (machine: Machine, key: string, value: Stored, revision: number): void =>
  setEncodedFact(machine, key, encodedOf(value), revision)

export function setEncodedFact(machine: Machine, key: string, value: Encoded, revision: number): void {
  const slot = find(machine.facts, key)
  if (slot < 0) insert(machine.facts, key, value, revision, 0)
  else replace(machine.facts, slot, value, revision, 0)
}

export function removeFact(machine: Machine, key: string): void {
  remove(machine.facts, find(machine.facts, key))
}
