# scripts/package/rpm.ts defines the macros that begin with "weft_", and appends the changelog.
Name: weft-etcd
Version: %{weft_version}
Release: %{weft_release}
Summary: etcd for the managers of a weft cluster
License: Apache-2.0
Group: System Environment/Daemons
AutoReqProv: no

%description
A cluster with several managers keeps its state in etcd, which the agent runs
on each manager. This package has only the program, outside PATH. It has no
service, and can be installed beside another etcd.

%files
%defattr(-,root,root,-)
/usr/libexec/weft-etcd
%dir /usr/share/licenses/weft-etcd
%license /usr/share/licenses/weft-etcd/*

%changelog
