/** Builds two versions of an owner's operating system as slot images, with muster 0.7.0 and with this checkout. */
import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import { installBinary, installMuster } from '../../../src/tools/system/install-muster.ts'
import { cached } from '../../compose/cache.ts'
import { release } from '../../machines/released.ts'
import { SOURCES } from '../built-disk.ts'
import { buildReleasedDisk } from '../released-disk.ts'
import { RemoteOperator } from '../remote-operator.ts'
import { addSerialShell } from '../serial-shell.ts'

/** 0.7.0, the last release whose machines keep no record of their accounts. */
export const UNRECORDED_RELEASE = '8139fdac8'

export type Version = 'v1' | 'v2'

const INSTALL = 'apt-get install --yes --no-install-recommends'
/** The images of 0.9.0 and earlier lack libatomic, which this checkout's Node needs. */
export const INSTALL_LIBATOMIC = `apt-get update; ${INSTALL} libatomic1`
const addAuthority = (name: string): string =>
  `openssl req -x509 -newkey ed25519 -noenc -keyout /dev/null -days 3650 -subj /CN=${name} -out /etc/${name}.pem
  cp /etc/${name}.pem /usr/local/share/ca-certificates/${name}.crt; update-ca-certificates`

/** In v2, vnstat gets the ID of privoxy, till gets that of kiosk, and scale gets that of the administrator. */
const STEPS: Readonly<Record<Version, string>> = {
  v1: `${INSTALL} privoxy; ${INSTALL} vnstat
    useradd --create-home kiosk
    install -d -o vnstat -g vnstat /var/lib/vnstat
    ${addAuthority('company-v1')}`,
  v2: `${INSTALL} vnstat nginx
    useradd --create-home till; useradd scale
    install -d -o vnstat -g vnstat -m 750 /var/lib/vnstat /var/lib/vnstat/exports
    install -d -o till /var/log/till
    echo 'MaxAuthTries 4' >>/etc/ssh/sshd_config
    ${addAuthority('company-v2')}`,
}
const finish = (version: Version): string =>
  `muster image finish --named ${version} --persistent /var/lib/vnstat`

/** Runs the script $4 as a build step on the image $1 with the added files $3, and saves the result as $2. */
const DERIVE = `umask 022; cp "$1" "$2"; truncate --size 850M "$2"; resize2fs -f "$2"
mkdir "$2.root"; mount -t ext4 -o loop "$2" "$2.root"; cd "$2.root"
tar -C "$3" --mode=go=u-w -c . | tar --no-overwrite-dir --keep-directory-symlink -x
for directory in dev run tmp var/tmp var/cache/apt var/lib/apt/lists; do mount -t tmpfs tmpfs $directory; done
mount -t proc proc proc; cp -a /dev/null /dev/urandom dev/; ln -s /proc/self/fd dev/fd
cp --remove-destination /etc/resolv.conf /etc/hosts etc/
chroot . env -i PATH=/usr/sbin:/usr/bin DEBIAN_FRONTEND=noninteractive http_proxy="$http_proxy" sh -ec "$4"
rm etc/resolv.conf etc/hosts; cd /; umount --recursive "$2.root"`

export async function derive(base: string, image: string, files: string, script: string): Promise<void> {
  const namespaces = ['--mount', '--pid', '--fork', '--kill-child']
  await execa('unshare', [...namespaces, 'sh', '-ec', DERIVE, 'sh', base, image, files, script])
}

/** Returns the path of the cached default system of a release. */
export const releasedBase = (commit: string): Promise<string> =>
  cached(`released-system-${commit}.img`, commit, async (path, scratch) => {
    const released = await release(commit)
    try {
      const operator = new RemoteOperator(SOURCES, scratch)
      const disk = join(scratch, 'disk.img')
      await buildReleasedDisk(released, `#cloud-config\nmuster: ${await operator.settings(1)}\n`, disk)
      await operator.muster('image', 'extract', disk, path)
    } finally {
      rmSync(released.directory, { recursive: true })
    }
  })

/** Returns the path of a cached image with muster 0.7.0. */
export function releasedImage(version: Version): Promise<string> {
  const script = `${INSTALL_LIBATOMIC}; ${STEPS[version]}; ${finish(version)}`
  return cached(`parity-${version}.img`, UNRECORDED_RELEASE + script, async (path, scratch) => {
    const files = join(scratch, 'files')
    addSerialShell(files)
    await derive(await releasedBase(UNRECORDED_RELEASE), path, files, script)
  })
}

/** Adds this checkout's muster and Node to the files that `derive` copies over an image. */
export async function addCurrentMuster(files: string): Promise<void> {
  await installMuster(SOURCES[1], join(files, 'usr'), new AbortController().signal)
  await installBinary(process.execPath, join(files, 'usr/lib/muster/node'))
}

/** Writes `v1.img` or `v2.img` with this checkout's muster into a directory. */
export async function buildCurrentImages(directory: string, versions: readonly Version[]): Promise<void> {
  const files = join(directory, 'files')
  await addCurrentMuster(files)
  for (const version of versions)
    await derive(await releasedImage(version), join(directory, `${version}.img`), files, finish(version))
}

// .ci/run fills the cache in the background.
if (import.meta.main) for (const version of ['v1', 'v2'] as const) await releasedImage(version)
