/** Declares the peer calls whose responses the API forwards to the CLI. */
import * as z from 'zod'
import { VOLUMES_MAX, type Volume, volumeSchema } from '../../core/status/apps/volumes.ts'
import { peerCall } from '../net/rpc/call.ts'
import { type ClusterCaller, itemsFromAnyServer } from '../net/rpc/collect.ts'
import { LOG_LINES_MAX } from './journal/log-line.ts'

const FORWARDED_CALL_SCHEMAS = { request: z.object({}), item: z.unknown() }

export const SUPPORT_CALL = peerCall({ ...FORWARDED_CALL_SCHEMAS, about: 'support' })
export const MACHINE_FILE_CALL = peerCall({
  ...FORWARDED_CALL_SCHEMAS,
  about: 'machine-file',
  isForServers: true,
})
/** Requests the output of a guarded command, which is called an errand on the wire. */
export const COMMAND_OUTPUT_CALL = peerCall({
  ...FORWARDED_CALL_SCHEMAS,
  about: 'errand-output',
  isForServers: true,
})
export const LOGS_CALL = peerCall({
  ...FORWARDED_CALL_SCHEMAS,
  about: 'logs',
  request: z.object({
    of: z.enum(['muster', 'program', 'all']),
    ageMs: z.number().int().min(0).nullable(),
    lines: z.number().int().min(0).max(LOG_LINES_MAX),
    follow: z.boolean(),
  }),
})

/** The total timeout for asking the servers for the volume list. It must be below the CLI's timeout of ten seconds. */
const VOLUMES_TIMEOUT_MS = 8_000
export const VOLUMES_CALL = peerCall<object, Volume>({
  about: 'volumes',
  request: z.object({}),
  item: volumeSchema,
  itemsMax: VOLUMES_MAX,
  timeoutMs: VOLUMES_TIMEOUT_MS / 2,
})

/** Lists the cluster's local volumes. Returns null if no server can read them. */
export const queryVolumes = (caller: ClusterCaller): Promise<Volume[] | null> =>
  itemsFromAnyServer(caller, VOLUMES_CALL, {}, AbortSignal.timeout(VOLUMES_TIMEOUT_MS))
