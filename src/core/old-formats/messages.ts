/**
 * Converts messages to and from the format of muster 0.2.0. That release has no fields for "running the recovery OS"
 * and "etcd data is damaged", and encodes both as special values of other fields. @until 15
 */
import { FIRST_LEVEL, stripFieldsAboveLevel } from '../base/levels.ts'
import type { Message } from '../protocol.ts'

export function fromOldMessage(message: Message): Message {
  if (message.kind === 'trouble' && message.problem?.code === 'boot.recovery') {
    return { ...message, inRecovery: true }
  }

  if (message.kind !== 'beat' || message.facts?.datastore?.healthy !== false) return message
  const { members, ...datastore } = message.facts.datastore
  if (members.length !== 1 || members[0]?.voter !== false) return message
  return { ...message, facts: { ...message.facts, datastore: { ...datastore, members: [], damaged: true } } }
}

/** Converts a message to the format of 0.2.0. `name` is the sender's node name. */
export function toOldMessage(message: Message, name: string): Message {
  const oldMessage = stripFieldsAboveLevel(FIRST_LEVEL, `message.${message.kind}`, message)
  const isDamaged = message.kind === 'beat' && message.facts?.datastore?.damaged === true
  if (!isDamaged || oldMessage.kind !== 'beat' || oldMessage.facts === null) return oldMessage

  const datastore = { version: null, healthy: false, members: [{ name, voter: false, healthy: false }] }
  return { ...oldMessage, facts: { ...oldMessage.facts, datastore } }
}
