/** Makes the remote API reachable through the rendezvous servers in `remote.rendezvous`. */
import type { Feature, FeatureContext } from '../../host/daemon/feature.ts'
import type { Registration } from './registration.ts'

export function remoteRelayFeature(context: FeatureContext): Feature {
  const { rendezvous } = context.config.remote
  if (rendezvous.length === 0) return {}

  let registrations: readonly Registration[] = []
  // Load the code on demand, because most daemons do not use it.
  const started = import('./registration.ts').then(async ({ Registration }) => {
    const credentials = await context.credentials()
    registrations = rendezvous.map(
      (address) => new Registration({ ...address, outbound: context.origin.env }, credentials, context),
    )
  })

  return {
    problems: () => registrations.flatMap((registration) => registration.problems()),
    async stop() {
      await started
      await Promise.all(registrations.map((registration) => registration.stop()))
    },
  }
}
