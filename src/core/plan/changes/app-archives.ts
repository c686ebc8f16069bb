/** Applies changes to the container image archives of apps. */
import { appArchivesSchema } from '../../kubernetes/app-archives.ts'
import type { Command } from '../commands.ts'
import type { Plan } from '../plan.ts'
import { type CommandRefusal, refusal } from './refusal.ts'

/** Adds and removes an app's image archives in the plan. An archive that is added again becomes the newest. */
export function changeArchives(
  { settings, archives = [] }: Plan,
  { app, add, drop }: Extract<Command, { verb: 'archives' }>,
): Pick<Plan, 'archives'> | CommandRefusal {
  if (settings.k3s === null) {
    return refusal(
      `the distribution is ${settings.distribution}, which cannot run containers`,
      'create a cluster with k3s or k0s to run apps',
    )
  }

  const keptArchives = archives.filter(
    (archive) => archive.app !== app || ![...drop, add?.sha256].includes(archive.sha256),
  )
  const newArchives = add === null ? keptArchives : [...keptArchives, { ...add, app }]
  if (appArchivesSchema.safeParse(newArchives).success) return { archives: newArchives }

  return refusal(
    'the cluster has reached its limit of uploaded app images',
    'remove an app that has uploaded images, or pull images from a registry',
  )
}
