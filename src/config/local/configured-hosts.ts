/** Lists the hosts that this machine's configuration names. */
import { parseHostPort } from '../../host/base/host-port.ts'
import { goVariables } from '../../host/base/outbound/proxies.ts'
import { hostsAs, type KnownHost } from '../../host/net/ranges/known-hosts.ts'
import type { HostSettings } from './host-settings.ts'

/** Returns only the host of each URL, because the rest may be secret. */
export function configuredHosts({
  discovery,
  remote,
  origin,
  k3s,
  backups,
  events,
}: HostSettings): KnownHost[] {
  const ofPeer = (text: string): string | undefined =>
    text.startsWith('/') ? text.split('/')[2] : parseHostPort(text, 1)?.host
  const ofUrl = (url?: string | null): string | undefined => URL.parse(url ?? '')?.hostname
  const { HTTP_PROXY, HTTPS_PROXY } = goVariables(origin.proxies.reveal())
  // MySQL's URLs have the form `mysql://USER@tcp(HOST:PORT)/NAME`, and etcd has a list of URLs.
  const datastores =
    k3s.externalDb
      ?.reveal()
      .replace(/tcp\((.*?)\)/, '$1')
      .split(/,(?=https?:)/) ?? []
  return [
    ...hostsAs('server', 'peer', discovery.peers.map(ofPeer)),
    ...hostsAs('server', 'rendezvous', discovery.rendezvous.map(ofPeer)),
    ...hostsAs('server', 'proxy', [HTTP_PROXY, HTTPS_PROXY].map(ofUrl)),
    ...hostsAs('server', 'external datastore', datastores.map(ofUrl)),
    ...hostsAs(
      'optional',
      'remote access relay',
      remote.rendezvous.map(({ host }) => host),
    ),
    ...hostsAs('optional', 'k3s mirror', [ofUrl(origin.k3s.reveal().address)]),
    ...hostsAs('optional', 'backup bucket', [ofUrl(backups.s3?.address)]),
    ...hostsAs('optional', 'webhook', [ofUrl(events?.url.reveal())]),
  ]
}
