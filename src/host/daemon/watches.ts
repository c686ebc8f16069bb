/** Starts the periodic checks that find the causes of problems outside muster. They only report, and change nothing. */
import { pollEvery } from '../base/shared-timer.ts'
import { ownSecrets } from '../observe/journal/own-secrets.ts'
import type { DaemonContext } from './context.ts'

export function startWatches({ config, problems, opened, redactor, identity, token }: DaemonContext): void {
  const { optionalFiles } = config
  if (optionalFiles.isEmpty) return
  problems.push(() => optionalFiles.problems())
  opened.defer(
    pollEvery(10_000, () => {
      optionalFiles.reread()
      redactor.setSecrets(ownSecrets(identity, token.all(), config))
    }),
  )
}
