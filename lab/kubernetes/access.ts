/** Identifies an API caller's user name and groups from its client certificate. */
import type { IncomingMessage } from 'node:http'
import { TLSSocket } from 'node:tls'
import * as z from 'zod'
import { CLUSTER_ROLE_BINDINGS, type Objects } from './objects.ts'

export interface Caller {
  readonly user: string
  readonly groups: readonly string[]
}

export const ADMIN = 'system:masters'
export const NODE = 'system:nodes'

/** Returns null without a valid client certificate. */
export function certified({ socket }: IncomingMessage): Caller | null {
  if (!(socket instanceof TLSSocket) || !socket.authorized) return null
  const { subject } = socket.getPeerCertificate()
  const groups = subject?.O
  return subject === undefined
    ? null
    : { user: String(subject.CN), groups: groups === undefined ? [] : [groups].flat() }
}

export const isOneOf = (caller: Caller, groups: readonly string[]): boolean =>
  caller.groups.some((group) => groups.includes(group))

const AdminBinding = z.object({
  roleRef: z.object({ name: z.literal('cluster-admin') }),
  subjects: z.array(z.object({ kind: z.string(), name: z.string() })),
})

/** Whether one of the caller's groups is bound to `cluster-admin`. The fake implements no other RBAC rule. */
export const isClusterAdmin = async (objects: Objects, { groups }: Caller): Promise<boolean> =>
  (await objects.list(CLUSTER_ROLE_BINDINGS, '').catch(() => []))
    .flatMap((binding) => AdminBinding.safeParse(binding).data?.subjects ?? [])
    .some(({ kind, name }) => kind === 'Group' && groups.includes(name))
