/** The schema of the cluster settings, which the genesis and the plan contain. */
import * as z from 'zod'
import { countSchema, nodeIdSchema } from '../base/record.ts'
import { kubernetesSettingsSchema } from '../kubernetes/settings.ts'

/** The cluster-wide settings. A new field must be optional, and listed in base/levels.ts and base/setting-keys.ts. */
export const clusterSettingsSchema = z.strictObject({
  servers: z.union([z.literal('auto'), z.literal(1), z.literal(3), z.literal(5), z.literal(7)]),
  admission: z.enum(['open', 'approve']),
  /** Which agents may be promoted automatically. `founders` means the initial members and approved machines. */
  promote: z.enum(['founders', 'any']),
  /** How long a server may be unreachable before it is replaced automatically. 0 disables the replacement. */
  replaceAfterMs: countSchema,
  /** Ed25519 public keys, as peer IDs. */
  operators: z.array(nodeIdSchema).max(16).readonly(),
  /** Public keys with read-only access. Absent if there are none. */
  readers: z.array(nodeIdSchema).max(16).readonly().optional(),
  maxNodes: z.number().int().min(1).max(4_096),
  vpnMode: z.enum(['wireguard', 'none']),
  vpnCidr: z.cidrv4(),
  distribution: z.enum(['k3s', 'k0s', 'etcd', 'none']),
  /** The settings of k3s or k0s, or null for other distributions. The stored name predates k0s support. */
  k3s: kubernetesSettingsSchema.nullable(),
  /** The cluster's shared (virtual) IP address, which one server holds at a time. */
  address: z.union([z.ipv4(), z.ipv6()]).optional(),
  /** How long a machine may be unreachable before its pods are failed over. 0 or absent disables failover. */
  failoverAfterMs: countSchema.optional(),
  /** The interval between backups of local volumes. 0 or absent disables these backups. */
  volumeBackupsMs: countSchema.optional(),
  /** The heartbeat interval in an etcd-only cluster. The leader sets it if the latency between servers is high. */
  etcdHeartbeatMs: countSchema.optional(),
})
