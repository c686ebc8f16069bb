/** Derives an older system from a current one, using the earlier kernels and packages on the Debian mirror. */
import { execa } from 'execa'
import { makeFileSystem } from '../../src/host/os/images/file-system.ts'
import { DEBIAN_SUITE } from '../../src/tools/system/mmdebstrap.ts'

export const MIRROR = 'http://deb.debian.org/debian'

/** Installs another kernel, and downloads other versions of ten large packages. The result need not boot. */
const INSIDE = `export DEBIAN_FRONTEND=noninteractive
printf 'deb %s main non-free-firmware\\n' '${MIRROR} ${DEBIAN_SUITE}' '${MIRROR}-security ${DEBIAN_SUITE}-security' >/etc/apt/sources.list
apt-get update >&2
arch=$(dpkg --print-architecture) now=$(ls /usr/lib/modules)
kernel=$(apt-cache pkgnames linux-image | grep -E "deb13-$arch$" | grep -vF "$now" | sort -V | tail -n 1)
rm -r /usr/lib/modules/* /boot/*-"$now"
apt-get install --yes --no-install-recommends "$kernel" >&2
cd /tmp
dpkg-query -Wf '\${Installed-Size} \${Package} \${Version}\\n' | grep -v linux-image | sort -rn >installed
apt-cache madison $(cut -d ' ' -f 2 installed) >known
others=$(awk 'NR == FNR { has[$2] = $3; next } $3 != has[$1] && !seen[$1]++ { print $1 "=" $3 }' installed known | head -n 10)
[ "$(echo "$others" | wc -l)" = 10 ] || { echo 'the mirror has too few other versions' >&2; exit 1; }
apt-get download $others >&2
rm -r /var/lib/apt/lists/* /var/cache/apt/*
echo "$kernel" $others`

const OUTSIDE = `mkdir "$2"; debugfs -R "rdump / $2" "$1" >&2; cd "$2"; chmod 1777 tmp
cp /etc/resolv.conf /etc/hosts etc/
mount -t proc proc proc; mount --rbind /dev dev
chroot . sh -ec "$3"
for deb in tmp/*.deb; do dpkg-deb --fsys-tarfile "$deb" | tar -x --keep-directory-symlink; done
rm -r tmp/*`

/** @returns a description of the packages whose versions differ */
export async function makeOlderSystem(system: string, older: string): Promise<string> {
  const root = `${older}.root`
  const { stdout } = await execa('unshare', ['--mount', 'sh', '-ec', OUTSIDE, 'sh', system, root, INSIDE])
  await makeFileSystem(root, older)
  return stdout
}
