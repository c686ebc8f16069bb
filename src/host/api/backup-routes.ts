/**
 * Backups in the API.
 *
 *     GET  /v1/backups        {apiVersion, backups: […], silent: […]}: newest first; places that do not answer
 *     POST /v1/backups        {name}: makes one → {ok: true, backup, missing: […]}, else 409; missing: places
 *                             that did not get it
 *     POST /v1/backups/open   {from, token}: unpacks one here, for the command `restore`
 *                             → {ok: true, backup, takeover}, else 409; takeover: what becomes of the manifests
 */
import { isAbsolute } from 'node:path'
import * as z from 'zod'
import { parseToken } from '../../core/base/token.ts'
import {
  type Backups,
  type RestorableBackup,
  refusalOf,
  type SavedBackup,
} from '../distribution/backups/backups.ts'
import type { ListedBackup } from '../distribution/backups/list-backups.ts'
import type { BackupAnswer, BackupDocument, BackupList } from './answer-schemas.ts'
import { FILES_OF_MACHINE } from './remote-access.ts'
import { json, post, type Routes } from './routing.ts'

const saveSchema = z.strictObject({ name: z.string().min(1).max(4_096).nullable().default(null) })
const openSchema = z.strictObject({
  from: z.string().min(1).max(4_096),
  token: z.string().max(1_024).nullable().default(null),
})

const timeOf = (at: number | null): string | null => (at === null ? null : new Date(at).toISOString())

function documentOf({ id, about, bytes, places }: ListedBackup): BackupDocument {
  const { name, at, kind, version, cluster, network, node, status, isScheduled: scheduled } = about
  return {
    id,
    name,
    at: new Date(at).toISOString(),
    bytes,
    kind,
    version,
    cluster,
    network,
    node,
    revision: status?.revision ?? null,
    keys: status?.keys ?? null,
    scheduled,
    places: places.map((place) => ({ name: place.name, verifiedAt: timeOf(place.verifiedAt) })),
  }
}

/** @param isHere may name files of this machine */
export function addBackupRoutes(
  routes: Routes,
  backups: Pick<Backups, 'list' | 'save' | 'open'>,
  isHere: boolean,
): void {
  const answer = async (doing: Promise<SavedBackup & Partial<RestorableBackup>>): Promise<Response> => {
    try {
      const { missing, takeover, ...backup } = await doing
      const more = { missing: [...missing], ...(takeover && { takeover }) }
      return json({ ok: true, backup: documentOf(backup), ...more } satisfies BackupAnswer)
    } catch (error) {
      const refusal = refusalOf(error)
      if (refusal === null) throw error
      return refused(refusal)
    }
  }
  routes.get('/v1/backups', async () => {
    const { backups: found, silent } = await backups.list()
    return json({ apiVersion: 'muster/v1', backups: found.map(documentOf), silent } satisfies BackupList)
  })
  post(routes, '/v1/backups', saveSchema, ({ name }) => answer(backups.save(name)))
  post(routes, '/v1/backups/open', openSchema, ({ from, token }) => {
    if (!isHere && isAbsolute(from)) return refused(FILES_OF_MACHINE)
    const opening = async (): Promise<SavedBackup & RestorableBackup> => ({
      ...(await backups.open(from, token === null ? null : parseToken(token))),
      places: [],
      missing: [],
    })
    return answer(opening())
  })
}

const refused = ({ message, hint }: { readonly message: string; readonly hint: string }): Response =>
  json({ ok: false, message, hint } satisfies BackupAnswer, 409)
