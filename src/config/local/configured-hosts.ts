/** Lists the hosts that this machine's configuration names. */
import type { Settings } from '../../core/base/settings.ts'
import { OFFICIAL_K3S } from '../../core/kubernetes/k3s-release.ts'
import { parseHostPort } from '../../host/base/host-port.ts'
import { goOutboundVariables } from '../../host/base/outbound/proxies.ts'
import { type KnownHost, toKnownHosts } from '../../host/net/ranges/known-hosts.ts'
import type { HostSettings } from './host-settings.ts'

/** Returns only the host of each URL, because the rest may be secret. */
export function configuredHosts({
  discovery,
  remote,
  origin,
  k3s,
  backups,
  events,
  os,
  etcd,
  settings,
}: HostSettings & { readonly settings: Settings }): KnownHost[] {
  // A peer is a multiaddr such as /dns/HOST/tcp/PORT, or HOST[:PORT]. The default port 1 is only a placeholder.
  const hostOfPeer = (text: string): string | undefined =>
    text.startsWith('/') ? text.split('/')[2] : parseHostPort(text, 1)?.host

  const hostOfUrl = (url?: string | null): string | undefined => URL.parse(url ?? '')?.hostname
  const { HTTP_PROXY, HTTPS_PROXY } = goOutboundVariables(origin.proxies.reveal())
  // MySQL's URLs have the form `mysql://USER@tcp(HOST:PORT)/NAME`, and etcd has a list of URLs.
  const datastoreUrls =
    k3s.externalDb?.current
      ?.reveal()
      .replace(/tcp\((.*?)\)/, '$1')
      .split(/,(?=https?:)/) ?? []

  const registryHosts = [...os.registries].flatMap(([host, { mirror }]) => [host, mirror ?? ''])
  const { artefacts = [], images = [], manifests = [] } = settings.cluster.k3s ?? {}
  const fileUrls = [...etcd, ...artefacts, ...images, ...manifests].map(({ url }) => url)
  // The default is left out, so that a machine looks up no name that its owner has not configured.
  const downloadHosts = [origin.k3s.reveal().address, ...fileUrls]
    .map(hostOfUrl)
    .filter((host) => host !== hostOfUrl(OFFICIAL_K3S.address))

  return [
    ...toKnownHosts('server', 'peer', discovery.peers.map(hostOfPeer)),
    ...toKnownHosts('server', 'rendezvous', discovery.rendezvous.map(hostOfPeer)),
    ...toKnownHosts('server', 'proxy', [HTTP_PROXY, HTTPS_PROXY].map(hostOfUrl)),
    ...toKnownHosts('server', 'external datastore', datastoreUrls.map(hostOfUrl)),
    ...toKnownHosts(
      'optional',
      'remote access relay',
      remote.rendezvous.map(({ host }) => host),
    ),
    ...toKnownHosts('optional', 'download server', downloadHosts),
    ...toKnownHosts(
      'optional',
      'registry',
      registryHosts.map((host) => hostOfUrl(`https://${host}`)),
    ),
    ...toKnownHosts('optional', 'backup bucket', [hostOfUrl(backups.s3?.address)]),
    ...toKnownHosts('optional', 'webhook', [hostOfUrl(events?.url.reveal())]),
  ]
}
