# scripts/package/rpm.ts defines the macros that begin with "weft_", and appends the changelog.
Name: weft
Version: %{weft_version}
Release: %{weft_release}
Summary: Overlay networks, services and published ports for plain hosts
License: %{weft_license}
Group: System Environment/Daemons
AutoReqProv: no
Requires: libc.so.6(GLIBC_2.28)(64bit)
Requires: libstdc++.so.6()(64bit)
Requires: libgcc_s.so.1()(64bit)
Requires: libatomic.so.1()(64bit)
Requires: (iproute or iproute2)
Requires: nftables >= 0.9.5
Requires: util-linux >= 2.33
Requires: coreutils
Requires(post): coreutils, grep
Requires(postun): coreutils

%description
One agent on each host provides what Docker Swarm gives a cluster: VXLAN
networks, service addresses, names and an ingress routing mesh. Tasks are
containers or plain processes.

The package includes Node.js and the CNI plugin weft-cni.

%post
#INCLUDE link-plugin.sh
#INCLUDE create-cache.sh
#INCLUDE warn-of-copies.sh
if [ "$1" -eq 1 ] && command -v systemctl >/dev/null; then
  systemctl --quiet preset weft.service || true
  if [ -d /run/systemd/system ] && systemctl --quiet is-enabled weft.service; then
    systemctl start weft.service || true
  fi
fi

%preun
# During an upgrade, the agent runs until the last scriptlet restarts it.
if [ "$1" -ne 0 ]; then exit 0; fi
if command -v systemctl >/dev/null; then systemctl --quiet disable weft.service || true; fi
if [ -d /run/systemd/system ]; then systemctl stop weft-shutdown.service weft.service || true; fi
#INCLUDE clean-up.sh

%postun
if [ -d /run/systemd/system ]; then systemctl daemon-reload || true; fi
if [ "$1" -ne 0 ]; then
  # Tasks and connections survive the restart.
  if [ -d /run/systemd/system ]; then systemctl try-restart weft.service || true; fi
  exit 0
fi
#INCLUDE remove-generated.sh

%files
%defattr(-,root,root,-)
%dir /etc/weft
%config(noreplace) /etc/weft/agent.yaml
%dir /etc/ufw
%dir /etc/ufw/applications.d
%config(noreplace) /etc/ufw/applications.d/weft
/usr/bin/weft
/usr/lib/weft
/usr/lib/firewalld
/usr/lib/udev/rules.d/85-weft.rules
/usr/lib/systemd/network/00-weft.*
/usr/lib/systemd/system/weft.service
/usr/lib/systemd/system/weft-shutdown.service
/usr/lib/systemd/system/docker-.scope.d
/usr/lib/systemd/system-preset/80-weft.preset
%dir /usr/libexec/cni
/usr/libexec/cni/weft-cni
%dir /usr/libexec/netavark
/usr/libexec/netavark/weft
/usr/share/bash-completion
/usr/share/fish
/usr/share/zsh
%doc /usr/share/doc/weft
%doc /usr/share/man/man*/*
%dir /usr/share/licenses/weft
%license /usr/share/licenses/weft/*

%changelog
