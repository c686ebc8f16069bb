/** What `installFake` writes into a fake's first line. Import it before the fake's parts. */
Object.assign(globalThis, { FAKE: { version: 'v1.33.10+k3s1', commit: '0badcafe', tempo: 0.1 } })
