/** Builds the root file system of a Debian cloud image, which has systemd and cloud-init but not muster. */
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import { cached } from '../compose/cache.ts'

export interface CloudImage {
  readonly root: string
  /** A flat apt repository with the packages that machines install at boot. */
  readonly repository: string
}

/** Real cloud images have WireGuard in their kernel. The lab's kernel may lack it, hence wireguard-go. */
const INSTALLED = 'systemd-sysv,dbus,cloud-init,iproute2,curl,wireguard-go'
const IN_REPOSITORY = 'libatomic1 wireguard-tools iputils-arping restic rsync ufw firewalld iptables'

const MAKE_REPOSITORY = `set -e
mkdir -p /repository/partial && cd /repository
apt-get install -y --download-only --no-install-recommends -o Dir::Cache::archives=/repository ${IN_REPOSITORY}
for file in *.deb; do
  name=$(dpkg-deb --field $file Package).deb
  mv $file $name
  dpkg-deb --field $name
  printf "Filename: $name\\nSize: $(stat -c %s $name)\\nSHA256: $(sha256sum $name | cut -c 1-64)\\n\\n"
done >Packages`

/** MUSTER_CLOUD_SUITE selects the Debian release. */
export async function cloudImage(): Promise<CloudImage> {
  const suite = process.env.MUSTER_CLOUD_SUITE ?? 'bookworm'
  const options = [
    '--variant=apt',
    `--include=${INSTALLED}`,
    '--dpkgopt=force-unsafe-io',
    ...['man', 'locale'].map((name) => `--dpkgopt=path-exclude=/usr/share/${name}/*`),
    `--customize-hook=chroot "$1" env -u APT_CONFIG sh -c '${MAKE_REPOSITORY}'`,
    '--customize-hook=mv "$1/repository" "$1/.."',
    suite,
  ]
  const directory = await cached(`cloud-${suite}`, options.join(' '), async (path) => {
    mkdirSync(path)
    await execa('mmdebstrap', [...options, join(path, 'root')])
  })
  return { root: join(directory, 'root'), repository: join(directory, 'repository') }
}

// .ci/run fills the cache in the background.
if (import.meta.main) await cloudImage()
