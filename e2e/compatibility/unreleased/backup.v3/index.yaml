chart:
  resources:
    name: chart-resources.cd12a0b82db6.yaml
    bytes: 36
    sha256: cd12a0b82db68453c051e7c353c7a00ae1493214f8c0a3610cea8d526789d059
  values:
    name: chart-values.ca3d163bab05.yaml
    bytes: 3
    sha256: ca3d163bab055381827226140568f3bef7eaac187cebd76878e0b63e9e442356
nodes:
  default/validator/a:
    complete:
      isSuspended: true
      network: default
      notes:
      - "no registry is known to have the image `subnet:1`: keep a copy of it, or be able to rebuild it"
      omittedKeys: []
      problems: []
      resources:
        name: default.validator.a.52071cb8fbce.yaml
        bytes: 417
        sha256: "52071cb8fbce0b317050ddbe849620cf78cf2c81828351f4e0e656b2d646d784"
      revisions:
        images: []
        undone: []
        updates: []
      time: "2027-01-05T16:50:43.100768955Z"
      volumes:
        mycelium-data:
          archive:
            name: default.validator.a.mycelium-data.e277382afd06.tar.gz
            bytes: 307
            sha256: e277382afd06906b10e8c63f733eb55adeb1347d5b80bd6f1babe70d63d88c73
          claimUid: old
          dataBytes: 6
          dataFiles:
            state: 1
          filledAt: null
          loss:
            archiveTime: "2027-01-05T16:50:40.671307993Z"
            cause: takeover
    incomplete: null
    isDeleted: false
stores: {}
version: 3
# sha256: 85fcad2bedd5d72c9fc27cf47eb21160cd2e11e7a6b3e678e4abeaf4559a9aa1
