/** Stops a command before it works with a daemon whose release it does not support. */
import { isUnsupportedRelease, OLDEST_RELEASE } from '../../core/base/levels.ts'
import type { StatusDocument } from '../../core/status/status.ts'
import { DaemonApiError, OldDaemonError } from './errors.ts'
import { STATUS_ROUTES } from './status-routes.ts'
import { type DaemonTransport, routeMethods } from './transport.ts'

/** Returns the status, and throws if the daemon that has sent it is too old. */
export function requireSupportedDaemon(status: StatusDocument): StatusDocument {
  const version = status.nodes.find(({ id }) => id === status.self.id)?.version
  if (version === undefined || !isUnsupportedRelease(version)) return status

  throw new OldDaemonError(
    'MUSTER_E_OLDER',
    `the daemon runs muster ${version}, but this command needs ${OLDEST_RELEASE} or later`,
    `update every machine to ${OLDEST_RELEASE} first, with the \`muster\` command of that release`,
  )
}

/** Reads the daemon's version before the first request. A request for the status checks the version itself. */
export function withReleaseCheck(transport: DaemonTransport): DaemonTransport {
  const { status } = routeMethods(transport, STATUS_ROUTES)
  let isChecked = false

  return {
    async open(request, signal) {
      if (!isChecked && request.route.path !== STATUS_ROUTES.status.path) {
        await status(signal).then(requireSupportedDaemon, (error: unknown) => {
          // `muster logs` and `muster support` must also work with a daemon that fails to report its status.
          if (!(error instanceof DaemonApiError)) throw error
        })
      }

      const response = await transport.open(request, signal)
      isChecked = true
      return response
    },
  }
}
