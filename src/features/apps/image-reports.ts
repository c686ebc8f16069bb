import { itemsFrom, type Members } from '../../host/net/rpc/collect.ts'
import { type ImageReport, imageReportSchema } from './images/app-images.ts'

const ASKED = {
  question: { about: 'app-images' },
  item: imageReportSchema,
  itemsMax: 1,
  answerMs: 8_000,
} as const
/** In a larger cluster these stand for all. Pods on the others wait for their image. */
const MACHINES_MAX = 32

/** Asks the living members which images of apps they have. The report is null of one that does not answer. */
export function imageReports(members: Members): Promise<{ name: string; report: ImageReport | null }[]> {
  const living = members.status().nodes.filter(({ role, alive }) => role !== 'pending' && alive)
  return Promise.all(
    living
      .slice(0, MACHINES_MAX)
      .map(async ({ id, name }) => ({ name, report: (await itemsFrom(members, id, ASKED))?.[0] ?? null })),
  )
}
